package clients

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/history"
)

// orderTimeout is how long a buyer retries an order.
const orderTimeout = 15 * time.Second

// Account is the account of all buyers.
const Account = "acme"

// buyer sends orders to the payment provider through the gateways. It abandons some requests and
// repeats them, and it shares some orders with other buyers.
func (c *Clients) buyer(ctx context.Context, id int, random *rand.Rand) {
	for n := 0; ctx.Err() == nil; n++ {
		key := fmt.Sprintf("%s-order-%d-%d", c.Prefix, id, n)
		if n%3 == 0 {
			key = fmt.Sprintf("%s-order-%d", c.Prefix, n)
		}
		if random.IntN(6) == 0 {
			abandoned, cancel := context.WithTimeout(context.Background(), upTo(random, 60*time.Millisecond))
			c.sendOrder(abandoned, key, c.Gateways, random)
			cancel()
		}
		c.addCharge(history.Charge{Key: key, Code: "sent"})
		c.order(key, c.Gateways, random, func() bool { return ctx.Err() != nil || random.IntN(2) == 0 })
		harness.Sleep(ctx, upTo(random, 60*time.Millisecond))
	}
}

func (c *Clients) addCharge(charge history.Charge) {
	charge.At = c.History.Now()
	c.History.Add(func(h *history.History) { h.Charges = append(h.Charges, charge) })
}

func (c *Clients) sendOrder(ctx context.Context, key string, gateways []string, random *rand.Rand) response {
	header := http.Header{"Idempotency-Key": {key}, "X-Account": {Account}}
	url := gateways[random.IntN(len(gateways))] + "/charge"
	return c.send(ctx, http.MethodPost, url, header, object{"order": key, "amount": 1000})
}

// order sends an order until it succeeds, the response advises against a retry, or the buyer gives up.
// It records the final response. If the outcome is unknown or the connection breaks, leaves reports
// whether the buyer leaves the order to the gateways.
func (c *Clients) order(key string, gateways []string, random *rand.Rand, leaves func() bool) {
	ctx, cancel := context.WithTimeout(context.Background(), orderTimeout)
	defer cancel()
	charge := history.Charge{Key: key, Code: "timeout"}
	defer func() { c.addCharge(charge) }()
	for ctx.Err() == nil {
		r := c.sendOrder(ctx, key, gateways, random)
		switch {
		case (r.err != nil || r.Code == "outcome_unknown") && leaves():
			charge.Code = cmp.Or(r.Code, "disconnected")
			return
		case r.err != nil:
		case r.Code == "" && r.status == http.StatusCreated:
			charge = history.Charge{Key: key, Body: string(r.raw), Replayed: r.header.Get("Idempotency-Replayed") == "true"}
			if !charge.Replayed {
				c.History.AddWrite()
			}
			return
		case r.Code != "" && r.Retry != "same_key":
			charge.Code = r.Code
			return
		}
		pause := 100 * time.Millisecond
		if seconds, err := strconv.Atoi(r.header.Get("Retry-After")); err == nil {
			pause = time.Duration(seconds) * time.Second
		}
		harness.Sleep(ctx, pause)
	}
}

// RepeatOrders sends every order once more, until it succeeds. If it had succeeded before, the response
// must be the same.
func (c *Clients) RepeatOrders() {
	keys, sent := make(chan string), map[string]bool{}
	var buyers sync.WaitGroup
	for id := range 8 {
		buyers.Go(func() {
			random := rand.New(rand.NewPCG(c.Seed, uint64(1000+id)))
			for key := range keys {
				c.order(key, c.Gateways, random, func() bool { return false })
			}
		})
	}
	var charges []history.Charge
	c.History.Add(func(h *history.History) { charges = h.Charges })
	for _, charge := range charges {
		if !sent[charge.Key] {
			sent[charge.Key] = true
			keys <- charge.Key
		}
	}
	close(keys)
	buyers.Wait()
}

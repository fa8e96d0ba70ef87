package clients

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/history"
)

const (
	keysPerOrder = 3
	// openOrders is how many orders a shopper has at a time, so that one that is blocked does not stop the others.
	openOrders = 4
)

func (c *Clients) shopperWithGuards(ctx context.Context, id int, random *rand.Rand) {
	c.shopper(ctx, fmt.Sprintf("%s-order-guarded-%d", c.Prefix, id), history.Payment{}, random)
}

// shopperWithPays has keys for whose settlement the campaign waits before anyone pays again. So the lookups in the background
// must settle the orders that their customers have left.
func (c *Clients) shopperWithPays(ctx context.Context, id int, random *rand.Rand) {
	c.shopper(ctx, fmt.Sprintf("%s-order-pays-%d", c.Prefix, id), history.Payment{Pays: true}, random)
}

func (c *Clients) shopperWithoutKeys(ctx context.Context, id int, random *rand.Rand) {
	c.shopper(ctx, fmt.Sprintf("%s-keyless-%d", c.Prefix, id), history.Payment{Pays: true, Keyless: true}, random)
}

// shopper pays each order with several keys at once, each first on another gateway. Some cards are declined, and some of the
// shop's responses are lost. With guards, it refunds every third order in the same way, while it pays. Without keys,
// browser tabs take their place, and the first tab belongs to another account.
func (c *Clients) shopper(ctx context.Context, prefix string, kind history.Payment, random *rand.Rand) {
	var running sync.WaitGroup
	defer running.Wait()
	room := make(chan struct{}, openOrders)
	for n := 0; c.Shop != nil && ctx.Err() == nil; n++ {
		room <- struct{}{}
		var keys sync.WaitGroup
		count, isAbandoned := keysPerOrder, n%3 == 0 && kind.Pays && !kind.Keyless
		if isAbandoned { // Its only response is lost, and the customer never returns.
			count = 1
		} else if n%3 == 0 && !kind.Pays {
			count *= 2
		}
		for i := range count {
			p := history.Payment{Order: fmt.Sprintf("%s-%d", prefix, n), Refund: i >= keysPerOrder, Pays: kind.Pays, Keyless: kind.Keyless}
			p.Key = fmt.Sprintf("%s-%d", p.Order, i)
			body := object{"declined": random.IntN(4) == 0, "lost": random.IntN(10) == 0 || isAbandoned}
			leaves := random.IntN(2) == 0 || isAbandoned
			givesUp := func(broken bool) bool { return ctx.Err() != nil || broken && leaves }
			if !p.Keyless {
				keys.Go(func() { c.pay(p, body, n+i, givesUp) })
				continue
			}
			if i == 0 {
				p.Account = "guest"
			}
			pause := upTo(random, 6*time.Second)
			keys.Go(func() {
				c.doubleClick(p, body, n+i, givesUp)
				c.doubleClick(p, goodCard(), n+i+1, givesUp)
				harness.Sleep(ctx, pause)
				c.pay(p, body, n+i+2, givesUp)
			})
		}
		running.Go(func() { keys.Wait(); <-room })
		harness.Sleep(ctx, upTo(random, 300*time.Millisecond))
	}
}

func goodCard() object { return object{"declined": false, "lost": false} }

// doubleClick calls pay for two gateways at once.
func (c *Clients) doubleClick(p history.Payment, body object, gateway int, leaves func(broken bool) bool) {
	var first sync.WaitGroup
	defer first.Wait()
	first.Go(func() { c.pay(p, body, gateway, leaves) })
	c.pay(p, body, gateway+1, leaves)
}

// pay sends a key to one gateway after another until it has a final response, and records that. leaves reports whether the
// customer gives up on the key instead. broken means that the connection broke or the key's own outcome is unknown.
func (c *Clients) pay(p history.Payment, body object, gateway int, leaves func(broken bool) bool) {
	timeout := orderTimeout
	if p.Last { // With pays, it may have to wait for the time limit of an interrupted attempt.
		timeout = settleTimeout
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	path := "/orders/" + p.Order + "/pay"
	switch {
	case p.Refund:
		path = "/orders/" + p.Order + "/refunds"
	case p.Pays:
		path = "/orders/" + p.Order + "/checkout"
	}
	p.Account = cmp.Or(p.Account, Account)
	header := http.Header{"X-Account": {p.Account}}
	if !p.Keyless {
		header.Set("Idempotency-Key", p.Key)
	}
	for p.Code = "timeout"; ctx.Err() == nil; gateway++ {
		p.Sent = c.History.Now()
		r := c.send(ctx, http.MethodPost, c.Gateways[gateway%len(c.Gateways)]+path, header, body)
		if r.err == nil {
			p.Code = r.Code
		}
		if p.Code == "" {
			p.Status, p.Receipt = r.status, r.Receipt
			break
		}
		if r.err == nil && r.Retry != "same_key" || leaves(r.err != nil || r.Code == "outcome_unknown") {
			break
		}
		harness.Sleep(ctx, 200*time.Millisecond)
	}
	p.At = c.History.Now()
	c.History.Add(func(h *history.History) { h.Payments = append(h.Payments, p) })
}

// PayAgain sends a new key with a good card for the payment of every order of the shoppers, and another one for its refunds.
func (c *Clients) PayAgain() {
	var last []history.Payment
	seen := map[string]bool{}
	c.History.Add(func(h *history.History) {
		for _, p := range h.Payments {
			if key := fmt.Sprintf("%s-last-%t", p.Order, p.Refund); !seen[key] {
				seen[key], last = true, append(last, history.Payment{Order: p.Order, Key: key, Refund: p.Refund, Pays: p.Pays, Keyless: p.Keyless, Last: true})
			}
		}
	})
	if len(last) == 0 {
		return
	}
	harness.RunLoad(context.Background(), harness.LoadOptions{Callers: 16, Count: len(last)}, func(_ context.Context, _, i int) error {
		c.pay(last[i], goodCard(), i, func(bool) bool { return false })
		return nil
	})
}

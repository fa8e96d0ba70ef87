//go:build e2e && long && linux

package checkout

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// The limits of resumes.
const (
	offersPerSecond   = 100 // for each name and node
	offersAtOnce      = 10
	resumesPerProcess = 16
)

// TestCheckoutBacklog lets two instances finish the checkouts that are due after an outage, while new customers arrive. The
// oldest ones fail in each attempt. The languages take turns, so that they do not share the processors.
func TestCheckoutBacklog(t *testing.T) {
	server := startShopDatabase(t)
	for language := range checkoutServices {
		t.Run(language, func(t *testing.T) {
			startCheckoutShop(t, server, language, shopSettings{lease: 10 * time.Second, timeout: 30 * time.Second, fast: true}).drainBacklog(10_000)
		})
	}
}

func (s *checkoutShop) drainBacklog(count int) {
	failing := s.abandon(100) // They could fill all slots three times.
	s.link.refuseReceipts(failing)
	s.orders = nil
	s.abandon(count)
	s.Kill()
	s.StartNodes()

	meter := &resumeMeter{running: map[*shopInstance]map[string]bool{s.instances[0]: {}, s.instances[1]: {}}}
	s.watch(meter.note)
	start := time.Now()
	s.revive(s.instances...)
	served := 0
	for finished := 0; finished < count; { // One customer arrives for every 20 finished checkouts.
		order := s.newOrder()
		order.instance = s.instances[served%2]
		s.buy(order)
		if s.customers.Wait(); order.results[0].status != http.StatusCreated {
			s.T.Fatalf("a new checkout gets %+v", order.results[0])
		}
		served++
		goal := min(finished+20, count)
		rig.Eventually(s.T, func() error {
			if finished, _ = meter.read(); finished < goal {
				return fmt.Errorf("%d of %d checkouts have finished", finished, count)
			}
			return nil
		})
	}
	elapsed := time.Since(start)
	_, peak := meter.read()
	s.T.Logf("counted in %s: %d checkouts have finished in %s, or %.0f per second, with up to %d at once in a process, beside %d new and %d failing ones",
		s.T.Name(), count, elapsed.Round(time.Second), float64(count)/elapsed.Seconds(), peak, served, len(failing))
	if peak > resumesPerProcess || served < 10 {
		s.T.Errorf("want at most %d at once, and at least 10 new ones", resumesPerProcess)
	}
	s.Must(s.checkOfferRate(count))
	for _, order := range failing {
		r, err := s.Get(s.T.Context(), onced.GetRequest{ID: order.id()})
		s.Must(err)
		limit := 3 + uint32(math.Log2(time.Since(start).Seconds())) // The pauses begin with a second, and double.
		if r.Operation == nil || r.Operation.Stopped != "" || r.Attempt < 2 || r.Attempt > limit {
			s.T.Fatalf("%s has %+v after %d attempts; want it to go on after 2 to %d", order.ID, r.Operation, r.Attempt, limit)
		}
	}
	s.verify()
}

// abandon adds orders, and reserves them like a service that dies before its first step.
func (s *checkoutShop) abandon(count int) []*checkoutOrder {
	orders := make([]*checkoutOrder, count)
	for i := range orders {
		orders[i] = s.newOrder()
	}
	result := harness.RunLoad(s.T.Context(), harness.LoadOptions{Callers: 64, Count: count}, func(ctx context.Context, _, i int) error {
		input, err := json.Marshal(orders[i])
		if err != nil {
			return err
		}
		r := onced.ReserveRequest{ID: orders[i].id(), Steps: true, Lease: time.Second, Timeout: s.timeout,
			Operation: &onced.Call{Name: "shop/checkout", Account: "alice", Input: string(input)},
			Pays:      &onced.Payment{Order: []string{orders[i].ID}, Proof: true}}
		for {
			got, err := s.Reserve(ctx, r)
			if err != nil || got.Question == nil {
				s.reach(ctx, arrival{point: afterReserve, key: orders[i].ID})
				return err
			}
			r.Pays.Answer = onced.OrderAnswer{Token: got.Question.Token, Status: onced.OrderUnpaid}
		}
	})
	s.Must(result.LastError)
	return orders
}

// resumeMeter counts the resumes, each from its reservation until its process reports its end.
type resumeMeter struct {
	mu             sync.Mutex
	running        map[*shopInstance]map[string]bool
	finished, peak int
}

func (m *resumeMeter) note(_ context.Context, a arrival) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch keys := m.running[a.instance]; {
	case a.point == afterResume:
		keys[a.key] = true
		m.peak = max(m.peak, len(keys))
	case a.point == afterSteps && keys[a.key]:
		m.finished++
		delete(keys, a.key)
	case a.point == afterError:
		delete(keys, a.key)
	}
}

func (m *resumeMeter) read() (finished, peak int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.finished, m.peak
}

// checkOfferRate verifies that there were at least count offers, and that no node has exceeded its rate in any interval. It
// counts only the polls that lie within the interval, so that a delay cannot make it fail.
func (p *pointWatcher) checkOfferRate(count int) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for node, polls := range p.polls {
		for i, first := range polls {
			count -= first.offers
			offers := 0
			for _, poll := range polls[i:] {
				if !poll.start.Before(first.start) {
					offers += poll.offers
				}
				if d := poll.end.Sub(first.start); float64(offers) > offersPerSecond*d.Seconds()+2*offersAtOnce {
					return fmt.Errorf("the node at %s has offered %d operations in %s", node, offers, d)
				}
			}
		}
	}
	if count > 0 {
		return fmt.Errorf("%d offers are missing in the polls", count)
	}
	return nil
}

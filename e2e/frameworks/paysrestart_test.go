//go:build e2e && linux

package frameworks

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
)

// TestRestartDuringPayments kills a shop during 200 payments that nobody retries. Three of four have reached the bank by then.
func TestRestartDuringPayments(t *testing.T) {
	b := newBank()
	b.listen(t, b.act, b.lookUp)
	var all sync.WaitGroup
	defer all.Wait()
	for _, f := range payers {
		all.Go(func() {
			t.Run(f.name, func(t *testing.T) {
				f.require(t)
				routes := payRoutes{"pay": {Pays: true, Proof: true, LookupName: "shop/orders"}}
				s := site{payer: f, bank: b, cluster: ownCluster(t, 1)}.deploy(t, routes)
				orders := s.crashDuringPayments(t, 200)
				s.shop.restart(t)
				s.wantSettled(t, orders)
				s.wantOneChargeEach(t, orders)
			})
		})
	}
}

// crashDuringPayments kills the shop once all orders have a record, and returns them.
func (s site) crashDuringPayments(t *testing.T, count int) (orders []string) {
	starting <- struct{}{}
	defer func() { <-starting }()
	var clicks sync.WaitGroup
	var holds []*hold
	for i := range count {
		order := rand.Text()
		s.bank.update(order, func(l *ledger) { l.loseNext = i%4 == 0 })
		orders, holds = append(orders, order), append(holds, s.bank.hold(t, charging, order))
		clicks.Go(func() {
			for s.send(t.Context(), order, order, click{}).fields.Retry == "same_key" && !s.hasRecord(t, order) {
				harness.Sleep(t.Context(), time.Second) // A busy machine has refused it before its start.
			}
		})
	}
	eventually(t, func() error {
		if got := len(s.records(t, onced.ListRequest{})); got < count {
			return fmt.Errorf("%d of %d payments have begun", got, count)
		}
		return nil
	})
	s.shop.crash()
	clicks.Wait()
	for _, h := range holds {
		h.release()
	}
	return orders
}

func (s site) hasRecord(t *testing.T, key string) bool {
	return len(s.records(t, onced.ListRequest{Prefix: key})) > 0
}

// wantSettled verifies that within two minutes, only the records of the paid orders are left, and that they are unconfirmed.
func (s site) wantSettled(t *testing.T, orders []string) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	must(t, harness.Poll(ctx, func() error {
		for _, state := range []onced.State{onced.StateInProgress, onced.StateUnknown} {
			for _, r := range s.records(t, onced.ListRequest{State: state}) {
				if r.Subject.HasOrder() {
					harness.Sleep(ctx, time.Second)
					return fmt.Errorf("the key %s is still %s", r.Key, state)
				}
			}
		}
		return nil
	}))
	listed := map[string]bool{}
	for _, r := range s.records(t, onced.ListRequest{Unconfirmed: true}) {
		listed[r.Subject.Labels["order"]] = true
	}
	for _, order := range orders {
		if charges := len(s.bank.read(order).charges); listed[order] != (charges == 1) {
			t.Errorf("the order %s has %d charges, but its listing as unconfirmed is %t", order, charges, listed[order])
		}
	}
	if len(listed) == 0 || len(listed) == len(orders) {
		t.Errorf("%d of %d orders are unconfirmed, want some paid and some unpaid ones", len(listed), len(orders))
	}
	t.Logf("settled %d keys in %s, of which %d are unconfirmed", len(orders), time.Since(began).Round(time.Second), len(listed))
}

// wantOneChargeEach lets each customer click again.
func (s site) wantOneChargeEach(t *testing.T, orders []string) {
	harness.RunLoad(t.Context(), harness.LoadOptions{Callers: 16, Count: len(orders)}, func(ctx context.Context, _, i int) error {
		order, want := orders[i], "201"
		if s.bank.update(order, func(l *ledger) { l.loseNext = false }).status == "paid" {
			want = alreadyDone
		}
		got := s.send(ctx, order, order+"-again", click{})
		for end := time.Now().Add(timeout); got.fields.Retry == "same_key" && time.Now().Before(end); {
			harness.Sleep(ctx, time.Second)
			got = s.send(ctx, order, order+"-again", click{})
		}
		if charges := s.bank.read(order).charges; got.summary() != want || len(charges) != 1 {
			t.Errorf("another click for %s got %s, and left the charges %q; want %s, and one charge", order, got, charges, want)
		}
		return nil
	})
}

//go:build e2e && linux

package checkout

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// checkoutCases are the sequences of TestCheckout in which only a resume can finish an order.
var checkoutCases = []struct {
	name string
	slow bool // it runs only in the long form
	run  func(*checkoutShop)
}{
	{"restart after the charge", true, (*checkoutShop).restartAfterCharge},
	{"frozen between steps", false, func(s *checkoutShop) { s.freeze("before charge") }},
	{"frozen with a reserved step", true, func(s *checkoutShop) { s.freeze("at the start of charge") }},
	{"new key", true, (*checkoutShop).reloadWithNewKey},
	{"bank transfer", false, (*checkoutShop).payByTransfer},
	{"outage during the charge", true, (*checkoutShop).outageDuringCharge},
	{"fatal input", true, (*checkoutShop).fatalInput},
}

// interrupt starts a checkout, and returns when action has run at the point.
func (s *checkoutShop) interrupt(order *checkoutOrder, point string, action func(*shopInstance)) {
	trap := s.trap(point, []string{order.ID}, action)
	s.buy(order)
	s.await(trap)
}

// wantRefusal sends an order to the second instance, follows the advice, and expects a problem in the end.
func (s *checkoutShop) wantRefusal(order *checkoutOrder, key string, want onced.Code) {
	s.T.Helper()
	again, result := *order, checkoutResult{}
	again.instance, again.retries = s.instances[1], true
	if err := s.send(s.T.Context(), &again, key, &result); onced.CodeOf(err) != want && result.Code != want {
		s.T.Errorf("the key %s gets %+v (error: %v), want %s", key, result, err, want)
	}
}

// restartAfterCharge leaves the order to a new process that never gets a request.
func (s *checkoutShop) restartAfterCharge() {
	s.instances[1].Kill()
	s.interrupt(s.newOrder(), "before order", (*shopInstance).Kill)
	s.revive(s.instances[0])
	s.verify()
}

func (s *checkoutShop) reloadWithNewKey() {
	order := s.newOrder()
	s.interrupt(order, "before order", (*shopInstance).Kill)
	s.wantRefusal(order, "new-"+order.ID, onced.CodeGuardDone)
	s.verify()
}

// freeze stops the first attempt at a point, and lets it continue when the other instance has finished the order.
func (s *checkoutShop) freeze(point string) {
	order, frozen := s.newOrder(), make(chan *shopInstance, 1)
	held, deliver := context.WithCancel(s.T.Context())
	defer deliver()
	s.trap(point, []string{order.ID}, func(instance *shopInstance) {
		_ = instance.Signal(syscall.SIGSTOP) // If it has ended, SIGCONT fails too.
		frozen <- instance
		<-held.Done()
	})
	s.buy(order)
	instance := s.await(frozen)
	s.awaitEnd(order)
	deliver()
	s.Must(instance.Signal(syscall.SIGCONT))
	if s.verify(); order.results[0].status == 0 {
		s.T.Error("the first attempt has not responded")
	}
}

// payByTransfer pays the order in another way before the resume, which must then undo the step stock.
func (s *checkoutShop) payByTransfer() {
	order, killed := s.newOrder(), make(chan *shopInstance, 1)
	unpaid, paid := context.WithCancel(s.T.Context())
	defer paid()
	var hit atomic.Bool
	s.watch(func(_ context.Context, a arrival) {
		if a.point == "before charge" {
			if !hit.Swap(true) {
				a.instance.Kill()
				killed <- a.instance
			}
			<-unpaid.Done()
		}
	})
	s.buy(order)
	if s.await(killed) == s.instances[1] { // On a busy machine, it can have taken over.
		s.revive(s.instances[1])
	}
	rig.Fetch(s.T, http.MethodPost, s.link.provider+"/charges", fmt.Sprintf(`{"key":"transfer","order":%q}`, order.ID),
		http.Header{"Content-Type": {"application/json"}})
	paid()
	s.settle(order)
	s.wantRefusal(order, order.ID, onced.CodePaymentCanceled)
	if e := s.effects()[order.ID]; len(e["charge"]) != 1 || len(e["order"])+len(e["receipt"]) != 0 || len(e["stock"]) != 1 || !e["stock"][0].Freed {
		s.T.Errorf("want only the transfer and a freed hold, but the effects are %+v", e)
	}
}

func (s *checkoutShop) outageDuringCharge() {
	order := s.newOrder()
	s.interrupt(order, "during charge", func(*shopInstance) { s.Kill() })
	time.Sleep(20 * time.Second) // longer than the lease and the timeout
	s.StartNodes()
	if s.verify(); order.results[0].status == 0 {
		s.T.Error("the first attempt has not responded")
	}
}

// fatalInput kills the only instance whenever one order reaches its last step, as the kernel does with a process that exhausts
// the memory. That step is slow for the other orders, so that they die too if they run beside it.
func (s *checkoutShop) fatalInput() {
	s.instances[1].Kill()
	fatal, instance := s.newOrder(), s.instances[0]
	var deaths, bystanders atomic.Int64
	s.watch(func(ctx context.Context, a arrival) {
		switch {
		case a.point != "during receipt":
		case a.key == fatal.ID:
			time.Sleep(s.timeout / 5)
			deaths.Add(1)
			a.instance.Kill()
		case harness.Sleep(ctx, s.timeout/2) != nil:
			bystanders.Add(1)
		}
	})
	for range 4 {
		s.buy(s.newOrder())
	}
	s.buy(fatal)
	for i := range 5 {
		select {
		case <-instance.Done():
			s.revive(instance)
		case <-time.After(rig.Timeout):
			s.T.Fatalf("the service has died %d times, want 5", i)
		}
	}
	s.settle(s.orders[1:]...)
	rig.Eventually(s.T, func() error {
		r, err := s.Get(s.T.Context(), onced.GetRequest{ID: fatal.id()})
		if err == nil && (r.Operation == nil || r.Operation.Stopped != onced.StoppedByCrashes) {
			err = fmt.Errorf("the fatal order is %s with %+v", r.State, r.Operation)
		}
		return err
	})
	s.revive(s.instances[1])
	s.wantRefusal(fatal, fatal.ID, onced.CodePending)
	if s.T.Logf("%d deaths have ended %d other attempts", deaths.Load(), bystanders.Load()); deaths.Load() != 5 || bystanders.Load() == 0 {
		s.T.Error("want 5 deaths, and at least one other attempt")
	}

	s.watch(nil)
	_, err := s.Client(s.URLs(), 0).Resolve(s.T.Context(), onced.ResolveRequest{ID: fatal.id(), Resume: true, Reason: "the service has more memory"})
	s.Must(err)
	s.verify()
}

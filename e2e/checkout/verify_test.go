//go:build e2e && linux

package checkout

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/harness"
)

// evidence counts what the kills of TestCheckout have caused.
type evidence map[string]int

const (
	betweenSteps = "an attempt ended between two steps"
	lateCharge   = "charge: arrived after its caller was gone"
	earlyLookup  = "charge: a lookup came before the charge had arrived"
)

// missing returns the events without which a run has shown too little.
func (e evidence) missing(form rig.Form) []string {
	required := []string{"charge: a lookup found it", "charge: a lookup did not find it, and it ran again"}
	if form == rig.Long {
		required = append(required, betweenSteps, lateCharge, earlyLookup, "stock: a lookup found it", "stock: a lookup did not find it, and it ran again",
			"order: a lookup found it", "order: a lookup did not find it, and it ran again", "receipt: was interrupted, and ran again")
	}
	return slices.DeleteFunc(required, func(event string) bool { return e[event] > 0 })
}

func (e evidence) String() string {
	var text strings.Builder
	for _, event := range slices.Sorted(maps.Keys(e)) {
		fmt.Fprintf(&text, "%5d %s\n", e[event], event)
	}
	return text.String()
}

// add counts the events in the history of a checkout.
func (e evidence) add(h admin.KeyHistory) {
	for i, step := range h.Steps {
		for _, a := range step.Attempts {
			switch {
			case a.SettledBy == onced.ByLookup && a.Outcome == onced.AttemptExecuted:
				e[step.Name+": a lookup found it"]++
			case a.SettledBy == onced.ByLookup:
				e[step.Name+": a lookup did not find it, and it ran again"]++
			case a.Outcome == onced.AttemptUnknown:
				e[step.Name+": was interrupted, and ran again"]++
			}
		}
		if i > 0 {
			before := h.Steps[i-1].Attempts
			if last := before[len(before)-1]; last.SettledBy == onced.ByHolder && last.OperationAttempt < step.Attempts[0].OperationAttempt {
				e[betweenSteps]++
			}
		}
	}
}

// effect is a row in the table holds or orders, or a charge or a receipt at the provider.
type effect struct {
	ID     any // a number for a row
	Key    onced.Key
	Order  string
	Amount int
	Charge string // of an order or a receipt
	Step   string // of a receipt that an added step has sent
	Freed  bool   // of a hold
}

// effects returns the effects of each step by order. It does not rely on the keys, which might be wrong.
func (s *checkoutShop) effects() map[string]map[string][]effect {
	s.link.drain()
	orders, err := rig.Psql(s.database, `SELECT coalesce(json_agg(o), '[]') FROM (SELECT id, key, order_id AS "order", charge FROM orders) o`)
	if err != nil {
		s.T.Fatal(err)
	}
	holds, err := rig.Psql(s.database, `SELECT coalesce(json_agg(h), '[]') FROM
		(SELECT id, key, order_id AS "order", id NOT IN (SELECT id FROM holds) AS freed FROM all_holds) h`)
	s.Must(err)
	get := func(path string) string {
		return rig.Fetch(s.T, http.MethodGet, s.link.provider+path, "", http.Header{})
	}
	all := map[string]map[string][]effect{}
	for step, text := range map[string]string{"stock": holds, "order": orders, "charge": get("/charges"), "receipt": get("/receipts")} {
		var list []effect
		s.Must(json.Unmarshal([]byte(text), &list))
		for _, e := range list {
			if all[e.Order] == nil {
				all[e.Order] = map[string][]effect{}
			}
			step := cmp.Or(e.Step, step)
			all[e.Order][step] = append(all[e.Order][step], e)
		}
	}
	return all
}

// awaitEnd waits until an order's record is completed or absent. It only reads, so it does not cause a resume.
func (s *checkoutShop) awaitEnd(order *checkoutOrder) {
	ctx, cancel := context.WithTimeout(s.T.Context(), 2*(rig.Timeout+s.timeout))
	defer cancel()
	s.Must(harness.Poll(ctx, func() error {
		r, err := s.Get(s.T.Context(), onced.GetRequest{ID: order.id()})
		switch {
		case onced.CodeOf(err) == onced.CodeKeyNotFound:
			return nil
		case err != nil || r.State == onced.StateCompleted:
			order.record = r
			return err
		case r.Operation != nil && r.Operation.Stopped != "":
			return harness.Permanent(fmt.Errorf("%s has stopped because %s: %+v", order.ID, r.Operation.Stopped.Explanation(), r))
		}
		return fmt.Errorf("%s does not finish: %+v, %+v", order.ID, r.Operation, r)
	}))
}

// settle waits until all customers have left, and these orders have ended.
func (s *checkoutShop) settle(orders ...*checkoutOrder) {
	s.customers.Wait()
	for _, order := range orders {
		if order.record.State != onced.StateCompleted {
			s.awaitEnd(order)
		}
	}
}

// verify waits for the end of all checkouts, and checks their effects, responses, and records.
func (s *checkoutShop) verify() evidence {
	s.settle(s.orders...)
	keeper, effects, seen := s.Client(s.URLs(), 0), s.effects(), s.link.evidence()
	wrong := 0
	for _, order := range s.orders {
		if order.record.State == onced.StateAbsent {
			if s.wasReserved(order.ID) || len(effects[order.ID]) > 0 || order.results[0].status != 0 && order.results[0].Code != onced.CodeUnavailable {
				s.T.Errorf("%s has no record; reserved: %t, results: %+v, effects: %+v", order.ID, s.wasReserved(order.ID), order.results, effects[order.ID])
			}
			seen["without a retry: was never reserved, and has no effect"]++
			continue
		}
		history, err := keeper.KeyHistory(s.T.Context(), order.id())
		s.Must(err)
		if err := order.verify(effects[order.ID], history, s.wasReserved(order.ID)); err != nil {
			if wrong++; wrong <= 5 {
				s.T.Errorf("%s: %v\neffects: %+v\nhistory: %+v", order.ID, err, effects[order.ID], history)
			}
			continue
		}
		seen.add(history)
		if order.retries {
			seen["with retries: has finished"]++
		} else {
			seen["without a retry: has finished"]++
		}
		if len(effects[order.ID]["receipt"]) > 1 {
			seen["receipt: was sent more than once"]++
		}
	}
	if wrong > 0 {
		s.T.Errorf("%d of %d checkouts are wrong", wrong, len(s.orders))
	}
	return seen
}

// verify compares the results of an order with its effects and its history. reserved means that a node has confirmed its reserve.
func (o *checkoutOrder) verify(effects map[string][]effect, history admin.KeyHistory, reserved bool) error {
	holds, charges, receipts := effects["stock"], effects["charge"], effects["receipt"]
	status, steps := http.StatusCreated, []string{"stock", "charge", "order", "receipt"}
	for n := 1; len(effects[addedStep(n)]) > 0; n++ {
		steps = append(steps, addedStep(n))
	}
	if o.Card == "declined" {
		status, steps = http.StatusPaymentRequired, []string{"stock", "charge", "free"}
	}
	if len(holds) != 1 || len(charges) != 1 || (len(receipts) > 0) != (status == http.StatusCreated) {
		return fmt.Errorf("it has %d holds, %d charges, and %d receipts", len(holds), len(charges), len(receipts))
	}
	if orders := effects["order"]; len(orders) != min(len(receipts), 1) || len(orders) == 1 && orders[0].Charge != charges[0].ID {
		return fmt.Errorf("it has the orders %+v for the charge %s", orders, charges[0].ID)
	}
	if holds[0].Freed != (o.Card == "declined") || charges[0].Amount != o.Amount {
		return errors.New("the hold or the charge does not match the order")
	}
	for _, r := range o.results {
		// A reserve that has ended with unavailable can have been stored.
		if !o.retries && (r.status == 0 || r.Code == onced.CodePending || r.Code == onced.CodeUnavailable && !reserved) {
			continue
		}
		if r.status != status || holds[0].ID != float64(r.Hold) || charges[0].ID != r.Charge {
			return fmt.Errorf("the response %+v does not match the effects", r)
		}
	}
	if slices.ContainsFunc(receipts, func(r effect) bool { return r.Charge != charges[0].ID }) {
		return fmt.Errorf("a receipt is not for %s", charges[0].ID)
	}
	if !slices.EqualFunc(history.Steps, steps, func(h admin.StepHistory, name string) bool { return h.Name == name }) {
		return fmt.Errorf("the history does not have the steps %s", steps)
	}
	for _, step := range history.Steps {
		switch list := effects[step.Name]; {
		case step.Record.State != onced.StateCompleted:
			return fmt.Errorf("step %s is %s", step.Name, step.Record.State)
		case len(step.Attempts) < len(list):
			return fmt.Errorf("step %s has %d effects, but %d attempts", step.Name, len(list), len(step.Attempts))
		case slices.ContainsFunc(list, func(e effect) bool { return e.Key != step.Record.Key }):
			return fmt.Errorf("an effect of step %s does not have the key %s", step.Name, step.Record.Key)
		}
	}
	return nil
}

// addedStep returns the name of the step that a deployment adds. The first deployment has the number 1.
func addedStep(deployment int) string { return fmt.Sprint("notice-", deployment) }

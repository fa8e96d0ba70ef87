package verify

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/internal/fingerprint"
)

// This file chooses the orders of the operations, which are the values of the route's guards. With once_per or pays, no two
// operations that are meant to run have the same one.

const fixOrder = "write {order} in the sample, which is new for each operation; if orders must exist, name an unpaid one for each with --order"

// plainOrder matches the values that mean the same in URLs, forms, and JSON strings.
var plainOrder = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._~:-]*$`)

// checkOrders returns an error unless the sample can use Orders.
func (p *Plan) checkOrders() error {
	for i, order := range p.Orders {
		if !plainOrder.MatchString(order) {
			return fmt.Errorf("--order: invalid value %.80q: expected a letter or a digit, followed by more of them or by . _ ~ : -", order)
		}
		if slices.Contains(p.Orders[:i], order) {
			return fmt.Errorf("--order: %s occurs twice: expected another order for each operation", order)
		}
	}
	if len(p.Orders) > 0 && !strings.Contains(fmt.Sprint(p.Sample, p.OtherURL, p.OtherHeader), "{order}") {
		return errors.New("--order: the sample does not contain {order}")
	}
	return nil
}

// valuesFor returns new values with the order at an index, or with the last one if there are too few.
func (p *Plan) valuesFor(index int) placeholders {
	v := newValues()
	if len(p.Orders) > 0 {
		v.order = p.Orders[min(index, len(p.Orders)-1)]
	}
	return v
}

// mixes returns the values that differ from v in one or more placeholders, which they take from next.
func (v placeholders) mixes(next placeholders) (all []placeholders) {
	for _, key := range []string{v.key, next.key} {
		for _, number := range []string{v.number, next.number} {
			for _, order := range []string{v.order, next.order} {
				all = append(all, placeholders{key, number, order})
			}
		}
	}
	return all[1:]
}

// planGuard checks that the first operation, which has the given values, suits the guards. It looks for a second key.
func (p *Plan) planGuard(values placeholders) error {
	first, err := readSubject(p.first, p.first.Body)
	if err != nil {
		return fmt.Errorf("the sample lacks the value of the route's guard, so the gateway would reject it (%s); write {order} there", onced.AsProblem(err).Detail)
	}
	for _, v := range values.mixes(p.valuesFor(0)) {
		t, err := p.Sample.operation(p.Settings, v)
		if err == nil && p.isGuarded() && t.Match.Policy == p.policy && t.Key != p.first.Key && subjectOf(t) != nil && !first.Contradicts(subjectOf(t)) {
			p.second = t
			break
		}
	}
	return nil
}

// otherOrder is like otherOperation, but prefers an operation for another order if the route has once_per or pays.
func (p *Plan) otherOrder(values placeholders) (*gateway.Trial, error) {
	same, err := p.otherOperation(values)
	if err != nil || len(p.Orders) < 2 && !p.paysAgain(same, p.first) {
		return same, err
	}
	for _, v := range values.mixes(p.valuesFor(1)) {
		if t, err := p.otherOperation(v); err == nil && !p.paysAgain(t, p.first) {
			return t, nil
		}
	}
	return same, nil
}

// readSubject returns the labels and the guards that a gateway finds in an operation with the given body.
func readSubject(t *gateway.Trial, body []byte) (*onced.Subject, error) {
	r := t.Request
	request := fingerprint.Request{Method: r.Method, RawQuery: r.URL.RawQuery, Header: r.Header, Body: body, Raw: body}
	subject, err := t.Match.Subject(request)
	if err != nil {
		return nil, err
	}
	payment, _, err := t.Match.Payment(request)
	if err != nil {
		return nil, err
	}
	return onced.ReserveRequest{Subject: subject, Pays: payment}.WithDefaults().Subject, nil
}

// subjectOf returns the labels and the guards of an operation, or nil if it has none or lacks a value.
func subjectOf(t *gateway.Trial) *onced.Subject {
	s, _ := readSubject(t, t.Body)
	return s
}

func (p *Plan) isGuarded() bool { return p.policy.IsGuarded() }

func (p *Plan) refusesSecondKey() bool { return p.oncePer() != "" }

// oncePer returns the label of the route's once_per or pays, or "".
func (p *Plan) oncePer() string {
	if g := p.route(p.policy).OncePer; g != nil {
		return g.Label
	}
	if s := subjectOf(p.first); s.HasOrder() {
		return s.Pays.Label
	}
	return ""
}

// guardLabels names the labels of the guards.
func (p *Plan) guardLabels() string {
	var names []string
	for _, g := range subjectOf(p.first).Guards() {
		names = append(names, g.Label)
	}
	return strings.Join(slices.Compact(names), " and ")
}

// paysAgain reports whether once_per or pays applies, and t has the order of an earlier operation, which can be nil. Even for
// another account, the service could take that for the same order.
func (p *Plan) paysAgain(t, earlier *gateway.Trial) bool {
	label := p.oncePer()
	if label == "" || earlier == nil {
		return false
	}
	s := subjectOf(t)
	return s != nil && subjectOf(earlier).HasLabel(label, s.Labels[label]) || s.HasOrder() && orderOf(t) == orderOf(earlier)
}

// cutPaysAgain reports whether the cut operation lacks an order of its own. No guard would stop it.
func (p *Plan) cutPaysAgain() bool {
	return p.paysAgain(p.cut, p.first) || p.paysAgain(p.cut, p.other) || p.cut.Key == p.first.Key
}

// needsOrder is the result of a check that was not sent, because it would have paid an order again.
func (p *Plan) needsOrder() Check {
	skipped := result(Skipped, "it needs an order of its own, so that none is paid twice")
	if p.second == nil && p.other != nil && p.paysAgain(p.other, p.first) {
		return skipped.fix("the key depends on the order, so two accounts cannot share one; test the accounts on a route without once_per or pays")
	}
	if len(p.Orders) > 0 {
		return skipped.fix("name one more unpaid order with --order")
	}
	return skipped.fix(fixOrder)
}

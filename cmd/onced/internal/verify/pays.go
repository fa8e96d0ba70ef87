package verify

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
)

// This file tests the lookup of a route with pays.

const fixUnpaid = `check pays.lookup and its credentials; respond with 200 and {"status": "unpaid"} for an order without a payment; ` +
	"if orders must exist, name unpaid ones with --order"

var errPending = errors.New("it says pending")

func (p *Plan) pays() bool { return p.policy.HasPays() }

// paysFindings returns the doubts about a route with pays.
func paysFindings(p *routes.Policy, r routes.Route) (findings []Check) {
	if !r.Pays.Proof {
		findings = append(findings, withoutProof(p))
	}
	if lookupURL(r) != "" {
		findings = append(findings, result(Note, "a lookup with a full URL does not check who is asking, so any caller can learn whether an order is paid, and hold it up").
			fix("use orders that nobody can guess, or let the lookup check a secret from the request"))
	}
	return findings
}

// lookupURL returns the full URL in pays.lookup without its query, which can hold a credential. It returns "" for a path.
func lookupURL(r routes.Route) string {
	if r.Pays == nil || strings.HasPrefix(r.Pays.Lookup, "GET /") {
		return ""
	}
	address, _, _ := strings.Cut(strings.TrimPrefix(r.Pays.Lookup, "GET "), "?")
	return address
}

// withoutProof says what a route with pays does not cover if it lacks proof.
func withoutProof(p *routes.Policy) Check {
	const failure = "a payment that fails after a successful response blocks its order, and a charge that the lookup misses can be repeated after a 4xx or a restore"
	c := result(Warning, "without proof, an attempt that dies before the lookup says paid needs an operator, %s", failure)
	if p.CanProbe() {
		c = result(Note, "without proof, %s", failure)
	}
	return c.fix("let the lookup ask the payment provider, or record each attempt before its charge; only then set proof: true")
}

// lookUpOrder is like lookUp, for the order of an operation. A paid order counts as found.
func lookUpOrder(ctx context.Context, t *gateway.Trial) answer {
	switch status, err := t.LookUpOrder(ctx); status {
	case onced.OrderPaid:
		return answer{found: &onced.Response{}}
	case onced.OrderPending:
		return answer{err: errPending}
	default:
		return answer{err: err}
	}
}

func (r *run) checkOrderBefore(ctx context.Context) Check {
	switch status, err := r.first.LookUpOrder(ctx); {
	case errors.As(err, new(*upstream.NotSentError)) && lookupURL(r.route(r.policy)) == "":
		return r.judgeAbsent(answer{err: err})
	case err != nil:
		return result(Error, "the lookup has no status for a new order: %v", err).fix(fixUnpaid)
	case status == onced.OrderPaid || status == onced.OrderPending:
		return result(Error, "the lookup says %s before the payment, so the order cannot be paid", status).
			fix("let it say unpaid until this order has a payment; %s", fixOrder)
	case status == onced.OrderFailed && r.route(r.policy).Pays.Proof:
		return result(Warning, "the lookup says failed before the payment; if it also says that for a payment that it cannot see yet, the order is paid twice").
			fix("say failed only if the provider confirms a failure, and otherwise unpaid")
	default:
		return result(OK, "the lookup says %s", status)
	}
}

func (r *run) checkOrderAfter(ctx context.Context) Check {
	if status, _ := r.first.LookUpOrder(ctx); status == onced.OrderFailed && r.route(r.policy).Pays.Proof {
		return result(Error, "the payment succeeded, but the lookup says failed, so a new key would pay again").
			fix("say failed only if no payment stands or is pending; if this one has failed, use a sample that succeeds")
	}
	c := r.judgePaid(r.watch(ctx, lookUpOrder, r.first, r.response.at))
	if !c.passed() {
		return c
	}
	// A lookup that ignores the order is right until the account has paid one.
	other, err := r.cut, error(nil)
	if r.paysAgain(other, r.first) {
		other, err = r.Sample.operation(r.Settings, newValues())
	}
	if err == nil && !r.paysAgain(other, r.first) && lookUpOrder(ctx, other).found != nil {
		return result(Error, "the lookup also says paid for another order").fix("let it report only the order in its URL, and name only unpaid orders with --order")
	}
	return c
}

// judgePaid returns an error unless the lookup was right about an order that has been paid.
func (r *run) judgePaid(w watched) Check {
	elapsed := w.elapsed.Round(100 * time.Millisecond)
	late := fmt.Sprintf("the lookup missed the payment after lookup_after (%s), and said paid only after %s", r.policy.ProbeAfter, elapsed)
	switch {
	case w.freed && w.err != nil:
		return result(Error, "the lookup missed the payment after lookup_after (%s), and then: %v", r.policy.ProbeAfter, w.err).fix("say pending from the start of a payment")
	case errors.Is(w.err, errPending):
		return result(Skipped, "the lookup still says pending after %s", elapsed).fix("use a sample whose payment completes without the customer, or raise --watch")
	case w.err != nil:
		return result(Error, "the lookup has no status for the paid order: %v", w.err).fix(`respond with 200 and {"status": "paid"}, or list the value in pays.paid`)
	case w.found == nil:
		return result(Error, "the payment succeeded, but the lookup does not say paid, so the order can be paid again").
			fix("let the lookup read the current payment of this order, without a cache; check that %s is the service behind the gateway", r.Settings.Upstream)
	case w.freed && r.route(r.policy).Pays.Proof:
		return result(Error, "%s, so a retry could have paid again", late).fix("say pending until the payment has ended, raise lookup_after, or remove proof")
	case w.freed:
		return result(Note, "%s", late).fix("do not set proof with this lookup")
	case r.route(r.policy).Pays.Proof:
		return result(OK, "the lookup says paid; proof also needs that after a crash, which this test cannot show")
	}
	return result(OK, "the lookup says paid")
}

// judgeCutPayment is judgeCut for the lookups of the order.
func (r *run) judgeCutPayment(w watched, y reply) Check {
	switch {
	case w.found != nil || r.repeatsSuccess(y):
		return r.judgePaid(w)
	case w.err != nil || y.status >= 400 && y.status < 499 && !r.gaveUp(y):
		return r.judgeCut(w, y)
	case r.gaveUp(y):
		return result(OK, "the service gave up, and the lookup reports no payment")
	}
	return result(Warning, "the lookup reports no payment, and the service did not say whether that is true").
		fix("look for the order %s at your payment provider; if it was charged, this lookup is no proof", orderOf(r.cut))
}

// orderOf returns the order that an operation pays, or "" without pays.
func orderOf(t *gateway.Trial) string {
	if s := subjectOf(t); s.HasOrder() {
		return s.Value(s.Pays.Guard())
	}
	return ""
}

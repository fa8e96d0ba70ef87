package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/wire"
)

// Pays says which order a request pays. Before each attempt, with any key, the middleware takes the order exclusively, and
// calls Lookup. The handler runs only if the order is unpaid, or if its payment has failed.
//
// Pays is a guard that spans all routes, services, and accounts, so it needs a token with the role gateway. It also requires a
// Timeout, which is the longest time that a charge can take.
type Pays struct {
	// Order returns the number of the order, or up to four parts, such as a shop and a number. It gets a copy of the request, as
	// Options.Labels does. After an error, nothing runs, and the client gets a 503, or the error if it is an *onced.Problem.
	// If it returns no valid order and no error, nothing runs either, but a finished key gets its stored response.
	Order func(*http.Request) ([]string, error)
	// Lookup returns onced.OrderPaid, OrderUnpaid, OrderFailed, or OrderPending. After an error or any other status, the
	// payment has to wait. ctx has the values of the request's context.
	Lookup func(ctx context.Context, order []string) (onced.OrderStatus, error)
	// Proof declares that Lookup asks the provider, or that the handler records its intent before it charges. Without it, an
	// unknown outcome blocks the order until Lookup returns OrderPaid, or a person settles it.
	Proof bool
	// Name is the name within which the order is unique. "" means "payment".
	Name string
	// LookupName makes Lookup also settle interrupted payments in the background, where ctx has no values of a request. All
	// instances of this service share the name, such as "shop/orders", and no other Lookup in the cluster may have it.
	LookupName string
}

// Payment is like Pays, for a call of Once.
type Payment struct {
	Order  []string
	Lookup func(ctx context.Context, order []string) (onced.OrderStatus, error)
	Proof  bool
	Name   string
	// LookupName requires that a process calls LookUpOrders, or has a middleware with this name.
	LookupName string
}

func (p Pays) isSet() bool { return p.Order != nil || p.of(nil).isSet() }

func (p Pays) of(order []string) Payment {
	return Payment{order, p.Lookup, p.Proof, p.Name, p.LookupName}
}

// check returns an error if p is set, but incomplete, or does not fit the other options.
func (p Pays) check(o *Options) error {
	switch {
	case !p.isSet():
		return nil
	case p.Order == nil:
		return errors.New("the option Pays requires Order, which returns the order of a request")
	}
	return p.of(nil).checkOptions(o.OnLapse, o.Timeout)
}

func (p Payment) isSet() bool {
	return p.Order != nil || p.Lookup != nil || p.Proof || p.Name != "" || p.LookupName != ""
}

var errNoOrderLookup = errors.New("the option Pays requires Lookup, which says whether an order is paid")

// checkOptions returns an error if no order can be paid with p. It is not a Problem, because no request can correct it.
func (p Payment) checkOptions(onLapse onced.OnLapse, timeout time.Duration) error {
	switch {
	case p.Lookup == nil:
		return errNoOrderLookup
	case onLapse == onced.Retry:
		return errors.New("the option Pays cannot be used if OnLapse is onced.Retry, which pays again without proof")
	case timeout < time.Millisecond:
		return fmt.Errorf("the option Pays requires Timeout, the longest time that a charge can take, such as 30 * time.Second, but got %s", timeout)
	}
	p.Order = []string{"1"}
	if err := p.validate(timeout); err != nil {
		return errors.New(onced.AsProblem(err).Detail)
	}
	return nil
}

// validate returns a problem if a node would refuse the payment, or if a part of its order stands for a missing value.
func (p Payment) validate(timeout time.Duration) error {
	for _, part := range p.Order {
		if _, err := labelText("order", part); err != nil {
			return onced.Problemf(onced.CodeInvalidRequest, "%s; nothing was started", onced.AsProblem(err).Detail)
		}
	}
	return onced.ReserveRequest{ID: onced.ID{Tenant: "-", Key: "-"}, Timeout: timeout, Pays: p.request()}.WithDefaults().Validate()
}

// request returns the Pays of a reserve, or nil unless p is set.
func (p Payment) request() *onced.Payment {
	if !p.isSet() {
		return nil
	}
	r := &onced.Payment{Order: slices.Clone(p.Order), Name: p.Name, Proof: p.Proof}
	if p.LookupName != "" {
		input, _ := json.Marshal(p.Order)
		r.Lookup = &onced.OrderLookup{Name: p.LookupName, Input: string(input)}
	}
	return r
}

// subject returns the labels and the guard that a node adds for p, or nil unless p is set.
func (p Payment) subject() *onced.Subject {
	return onced.ReserveRequest{Pays: p.request()}.WithDefaults().Subject
}

// addTo makes an operation pay the order.
func (p Payment) addTo(o *protect.Operation) {
	o.Request.Pays, o.Log = p.request(), orDefaultLog(o.Log)
	p.Order = o.Request.Pays.Order // The caller can change its own slice.
	o.LookUpOrder = p.lookUp
}

// lookUp calls Lookup, and checks its result.
func (p Payment) lookUp(ctx context.Context) (onced.OrderStatus, error) {
	status, err := p.Lookup(ctx, slices.Clone(p.Order))
	known := []onced.OrderStatus{onced.OrderPaid, onced.OrderUnpaid, onced.OrderFailed, onced.OrderPending}
	if err == nil && !slices.Contains(known, status) {
		err = fmt.Errorf("the lookup returned %.40q; expected paid, unpaid, failed, or pending", status)
	}
	return status, err
}

var errPaysTwice = errors.New("both the gateway and the middleware have pays for this request; remove it from one of them")

// findPayment determines the order that the request pays, if its route has Pays.
func (o *operation) findPayment(route foundRoute, body []byte) error {
	if !route.Pays.isSet() || o.payment.isSet() { // In an emergency, checkOrder has already found it.
		return nil
	}
	if !o.Mode.observes() && slices.Contains(o.r.Header[wire.PaysHeader], cmp.Or(route.Pays.Name, onced.DefaultPaymentName)) {
		p := o.guardFailed(errPaysTwice)
		p.Detail = errPaysTwice.Error()
		return p
	}
	parts, err := callRecovering(route.Pays.Order, route.request, body)
	if _, ok := errors.AsType[*onced.Problem](err); ok {
		return err
	} else if err != nil {
		return o.guardFailed(fmt.Errorf("the function Pays.Order failed: %w", err))
	}
	order := make([]string, len(parts))
	for i, part := range parts { // The lookup must be about the same order as the guard.
		order[i] = strings.Clone(unescapedSegment(part, route.request))
	}
	o.payment = route.Pays.of(order)
	o.noOrder = o.payment.validate(o.Timeout)
	if o.Mode.observes() || isProtected(o.r, o.id) { // There is nothing to replay.
		return o.noOrder
	}
	return nil
}

// isCoveredBy reports whether an outer middleware with its payment has done all that p asks for.
func (p Payment) isCoveredBy(outer Payment) bool {
	own, other := p.subject(), outer.subject()
	return own == nil || other != nil && own.Pays == other.Pays && !own.Contradicts(other)
}

// replayWithoutOrder responds to a request without a valid order, which its first attempt may have removed from the session.
// It only reads the key's record, because a reserve could start an attempt that holds no order.
func (o *operation) replayWithoutOrder(body []byte) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(o.r.Context()), o.CallTimeout+o.wait())
	defer cancel()
	rec, err := o.keeper.Get(ctx, onced.GetRequest{ID: o.id, Wait: o.wait()})
	isEarlier := err == nil && o.Fingerprint == nil && protect.MayBeEarlier(rec) && rec.Fingerprint == earlierFingerprint(o.r, body)
	if err == nil && rec.State != onced.StateExpired && !o.reservation.Matches(rec) && !isEarlier {
		var redirect onced.ReserveResult
		redirect, err = o.reservation.ReplayRedirect(ctx, onced.ConflictWith(rec))
		rec = redirect.Record
	}
	switch {
	case onced.CodeOf(err) == onced.CodeKeyNotFound:
		o.reject(o.noOrder)
	case err != nil:
		o.fail(o.hideClusterProblem(err))
	case rec.State == onced.StateExpired:
		o.fail(onced.Problemf(onced.CodeKeyExpired, "the key was already used, and its response is no longer kept"))
	case rec.State == onced.StateInProgress:
		o.fail(&onced.Problem{Code: onced.CodeRequestInProgress, RetryAfter: time.Second, Detail: "the first request with this key is still running"})
	case rec.State != onced.StateCompleted:
		o.fail(&onced.Problem{Code: onced.CodeOutcomeUnknown, Retry: onced.RetryStop, Detail: "This operation may have happened. Do not repeat it until it has been checked."})
	case rec.OrderStatus == onced.OrderPaid: // Its response is a placeholder.
		o.fail(orderIsPaid())
	default:
		o.replay(rec)
	}
}

// checkOrder returns the status of a request's order in the mode Emergency, or the refusal of the request. It returns
// neither in other modes, or without Pays. It needs no key, no account, and no cluster.
func (o *operation) checkOrder(next http.Handler) (onced.OrderStatus, error) {
	if o.Mode != Emergency {
		return "", nil
	}
	route := o.routes.find(o.r, next)
	pays := func(r Route) bool { return r.Pays.isSet() }
	if err := o.routes.checkJoined(o.r, route, pays); err != nil || !pays(route.Route) {
		return "", err
	}
	if o.adapter.isRefused() {
		return "", o.warnOfAdapter()
	}
	body, err := readAhead(o.r, o.MaxRequest)
	if err != nil {
		return "", o.bodyProblem(err)
	}
	if err := o.findPayment(route, body); err != nil {
		return "", err
	}
	status, err := protect.CallWithin(context.WithoutCancel(o.r.Context()), protect.LookupTime(o.Timeout), o.payment.lookUp)
	switch {
	case err != nil:
		orDefaultLog(o.Logger).Error("client: the lookup of an order failed, which counts as pending", "error", err)
	case status == onced.OrderUnpaid, status == onced.OrderFailed:
		return status, nil
	case status == onced.OrderPaid:
		return "", orderIsPaid()
	}
	p := onced.GuardProblem(onced.CodeGuardInProgress, "order")
	p.Detail = "It is not known yet whether the order is paid. This request was not started. Send it again in a moment."
	return "", p
}

func orderIsPaid() error {
	return onced.Problemf(onced.CodeGuardDone, "The order is already paid. Do not send this request again, even with a new key.")
}

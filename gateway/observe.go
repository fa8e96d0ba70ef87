package gateway

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"runtime/debug"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/reports"
)

// observation is a request of a route with mode: observe. The handler forwards it like an unprotected request, and copies
// the bodies on their way (observe_forward.go). When the request's body is complete, a separate goroutine records the
// operation (this file). The handler waits for that goroutine only briefly, see observer.await.
type observation struct {
	op *operation // belongs to the recording goroutine
	// keyHidden means that a lookup by key cannot find the operation; see forbidLookups. It belongs to the same goroutine.
	keyHidden bool

	body     *copiedBody   // of the request; nil if it is not copied
	copyErr  error         // why there is no copy of the request's body; immutable once copied is closed
	copied   chan struct{} // closed when the request's body has ended
	begun    chan struct{} // closed when the recording goroutine has started
	asked    chan struct{} // closed when the order of a payment has been looked up, or never will be
	reserved chan struct{} // closed when the reserve has ended
	recorded chan struct{} // closed when the client need not wait any longer

	exchange exchange      // immutable once ended is closed
	ended    chan struct{} // closed when the exchange with the upstream has ended
}

// observe forwards a request unchanged, and counts what would have happened if its route protected it.
func (g *Gateway) observe(w http.ResponseWriter, r *http.Request, cfg *activeConfig, match routes.Match) {
	if match.Ambiguous != nil || !match.Protects(r.Header) {
		g.forward(w, r, cfg, cfg.proxy)
		return
	}
	ob := &observation{
		op: &operation{
			g: g, cfg: cfg, policy: match.Policy, match: match, req: r.WithContext(context.WithoutCancel(r.Context())),
			client: &responder{}, log: g.Logger.With("request_id", outbound.RequestIDOf(r), "mode", "observe"), started: time.Now(),
		},
		copied: make(chan struct{}), begun: make(chan struct{}), reserved: make(chan struct{}),
		asked: make(chan struct{}), recorded: make(chan struct{}), ended: make(chan struct{}),
	}
	ob.forward(w, r)
}

// count counts the request. It is called at most once.
func (ob *observation) count(result reports.ObservedResult) {
	ob.op.g.counts.observed(ob.op.policy.Match, result)
	if result == reports.ObservedUnrecorded {
		ob.warnUnrecorded()
	}
}

// warnUnrecorded tells the operator how to protect the retries of requests that the cluster does not know.
func (ob *observation) warnUnrecorded() {
	o := ob.op
	cure := "run onced gap start " + o.cfg.digests[o.policy]
	findsKey := o.policy.CanProbe() && !ob.keyHidden
	if !findsKey && !o.policy.HasPays() {
		cure += ", and import their keys, because no lookup can find them"
	} else {
		cure += ", and check whether it also needs an import"
	}
	if o.g.logLimit.due(o.policy.Match, cure) {
		o.g.Logger.Warn("gateway: observed requests ran without a record, so their retries can run again: "+
			"before you protect the route, "+cure+"; see docs/rollout.md#sell-without-a-majority", "route", o.policy.Match)
	}
}

// begin starts to record the operation, and waits for the reserve.
func (ob *observation) begin(body []byte) {
	g := ob.op.g
	if !g.observer.start(&g.running) {
		ob.count(reports.ObservedUnrecorded)
		return
	}
	close(ob.begun)
	go func() {
		defer g.observer.done(&g.running)
		defer func() {
			if p := recover(); p != nil {
				ob.op.log.Error("gateway: recording an operation ended in a panic", "panic", p, "stack", string(debug.Stack()))
			}
		}()
		ob.record(body)
	}()
	if ob.op.policy.HasPays() { // The lookup must not find this payment.
		select {
		case <-ob.asked:
		case <-time.After(orderPatience):
		}
	}
	g.observer.await(ob.reserved)
}

// record reserves the key as a protected request does. Then it stores the outcome of a first request, or watches the key
// of a duplicate.
func (ob *observation) record(body []byte) {
	o := ob.op
	defer o.release()
	o.req.Body = io.NopCloser(bytes.NewReader(body))
	err := o.identify(nil)
	if o.order != nil {
		answer := o.order.Ask(o.req.Context(), o.reservation, onced.Question{Within: orderPatience})
		o.noteDenial(answer.Denial)
	}
	close(ob.asked)
	if errors.Is(err, errUnprotected) {
		close(ob.reserved)
		close(ob.recorded)
		return
	}
	var granted onced.ReserveResult
	if err == nil {
		ob.forbidLookups()
		defer o.g.observer.join(ob)()
		granted, err = ob.reserve()
	}
	ob.count(ob.result(granted, err))
	close(ob.reserved)
	if ob.holdsKey() {
		ob.store()
		close(ob.recorded)
		return
	}
	close(ob.recorded)
	switch onced.CodeOf(err) {
	case onced.CodeRequestInProgress, onced.CodeOutcomeUnknown, onced.CodeConflict:
		ob.watch()
	}
}

// keyNotSent ends the Request of a record whose key the service has not received as a lookup would send it.
const keyNotSent = " (the service did not receive this key)"

// forbidLookups prevents lookups that could not find the operation. An observed request keeps its headers, so the service
// does not receive a {key} that is quoted or comes from key_from. Its "not found" would let the operation run again after
// the switch. A gateway looks up only records whose Request is a target.
func (ob *observation) forbidLookups() {
	o := ob.op
	ob.keyHidden = o.req.Header.Get(onced.KeyHeader) != string(o.id.Key) && !o.policy.LooksUpParts()
	if ob.keyHidden {
		r := &o.reservation.Request
		r.Request = r.Request[:min(len(r.Request), onced.MaxRequestLine-len(keyNotSent))] + keyNotSent
	}
}

// reserve reserves the key without waiting for another request, and without a lookup.
func (ob *observation) reserve() (onced.ReserveResult, error) {
	o, start := ob.op, time.Now()
	o.reservation.State = protect.State{}
	granted, err := o.reservation.Reserve(o.req.Context(), 0)
	if onced.CodeOf(err) != onced.CodeUnavailable {
		o.g.observer.responded(time.Since(start))
	}
	return granted, err
}

// holdsKey reports whether the reserve was granted. Even a grant that came too late to start a protected operation counts,
// because this one runs anyway.
func (ob *observation) holdsKey() bool {
	r := ob.op.reservation
	return r != nil && (r.State.Step == protect.Run || r.State.Step == protect.Release)
}

// result returns what would have happened to a protected request after this result of identify or reserve.
func (ob *observation) result(granted onced.ReserveResult, err error) reports.ObservedResult {
	result := reports.ResultOf(err)
	switch {
	case ob.holdsKey() && granted.Record.WouldRefuse != "":
		return reports.ObservedGuarded
	case ob.holdsKey():
		return reports.ObservedFirst
	case err == nil && granted.Replayed:
		return reports.ObservedReplayed
	case result != reports.ObservedUnrecorded:
		return result
	case ob.op.reservation == nil && onced.CodeOf(err) != onced.CodeUnavailable:
		return reports.ObservedRefused
	}
	ob.op.log.Debug("gateway: the key of an observed request is not recorded", "error", err)
	return reports.ObservedUnrecorded
}

// store keeps the reservation until the request has ended, and records its outcome. If the request was not executed, the
// outcome of one of this gateway's duplicates counts, so that the key is not unused even for a moment.
func (ob *observation) store() {
	o := ob.op
	o.reservation.StartRenewing(o.g.background)
	defer o.reservation.StopRenewing()
	o.noteIssuer()
	<-ob.ended
	o.bodyBytes += int64(len(ob.exchange.body))
	o.g.bodies.add(o.id.Tenant, int64(len(ob.exchange.body)))
	e := ob.exchange.ending(o)
	for _, duplicate := range o.g.observer.duplicatesOf(ob) {
		if e.Outcome == protect.NotExecuted {
			<-duplicate.ended
			e = duplicate.exchange.ending(o)
		}
	}
	o.reservation.End(e)
	if _, ok := o.reservation.Record(o.g.background); !ok {
		o.log.Error("gateway: shutting down before the outcome of an operation was recorded", "outcome", string(endOutcome(e.Outcome)), o.consoleLink())
	}
}

// watchInterval is how often a duplicate reads a record that no running request holds.
const watchInterval = time.Second

// watch takes the key of a duplicate if its holder or a lookup releases it. They conclude that nothing has happened, but
// they do not know about the duplicate. It returns when the record is completed, the duplicate was not executed, or
// nobody can release the key any longer without having seen the duplicate's operation.
func (ob *observation) watch() {
	o := ob.op
	var deadline time.Time // zero while the duplicate runs
	for o.g.closing.Err() == nil {
		ctx, cancel := context.WithTimeout(o.g.closing, watchInterval+o.g.RequestTimeout)
		start := time.Now()
		rec, err := o.g.Keeper.Get(ctx, onced.GetRequest{ID: o.id, Wait: watchInterval})
		cancel()
		if deadline.IsZero() && isClosed(ob.ended) {
			if ob.exchange.ending(o).Outcome == protect.NotExecuted {
				return
			}
			deadline = time.Now().Add(o.policy.Timeout + o.policy.ProbeAfter + 4*o.g.RequestTimeout) // the last term is for a lookup
		}
		held := rec.State == onced.StateInProgress && rec.LeaseExpiresAt.Time().After(time.Now())
		switch {
		case onced.CodeOf(err) == onced.CodeKeyNotFound:
			if _, err = ob.reserve(); ob.holdsKey() {
				ob.store()
				return
			}
		case rec.State == onced.StateCompleted, rec.State == onced.StateUnknown && !o.policy.CanProbe():
			return
		}
		if !held && !deadline.IsZero() && time.Now().After(deadline) {
			return
		}
		if onced.CodeOf(err) != onced.CodeRequestInProgress {
			select {
			case <-time.After(watchInterval - time.Since(start)):
			case <-o.g.closing.Done():
			}
		}
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

// ErrLost is the cause of a handler's context that is canceled because the reservation is lost.
var ErrLost = errors.New("the reservation of this operation is lost")

// leaseEnds stops the handler if another attempt has taken over, or may do so. With onced.Hold, no attempt
// can take over while the lease cannot be renewed, so the handler continues.
func (o *operation) leaseEnds(err error, lost bool) {
	if o.returned.Load() {
		return
	}
	if lost || o.OnLapse == onced.Retry {
		o.cancel(ErrLost)
	}
	if o.warned {
		return
	}
	o.warned = true
	o.Logger.Warn("client: the reservation of a running operation is lost or about to expire", "error", err)
	if o.Lost != nil {
		o.Lost(o.r, onced.AsProblem(err))
	}
}

// endingOf completes the handler's response, and returns how the operation ended.
func (o *operation) endingOf(r *recorder) protect.Ending {
	r.WriteHeader(http.StatusOK) // Headers that are set later have no effect, as in net/http.
	o.comparePatterns(r.status)
	outcome, reported := protect.ReportedOutcome(r.sent)
	reason := protect.UnknownReason("the handler", r.status, r.sent)
	if !reported {
		outcome = o.Outcome(r.status)
		if o.passesOnInner(r.status, outcome) {
			outcome = Unknown
		}
	}
	declines := !reported && outcome == Executed && declinesByStatus(r.status)
	if declines && o.releasesDecline() {
		outcome = NotExecuted
	}
	frees := outcome == NotExecuted || r.status == http.StatusConflict || declines && o.hasGuard()
	hidesPanic := r.recovered && !reported && (frees || r.status < http.StatusBadRequest)
	if r.interrupted || hidesPanic {
		outcome, reason = Unknown, fmt.Sprintf("the handler panicked, and the response had status %d", r.status)
	}
	if announced := r.sent.Get("Content-Length"); r.truncated(announced) {
		outcome, reason = Unknown, fmt.Sprintf("the handler wrote %d of %s bytes", r.size, announced)
	}
	r.finish()
	if !reported && outcome == Executed && protect.StatusOutcome(r.status) == Unknown {
		r.mark = onced.OutcomeExecuted // Otherwise, the node can take the response for a failed payment.
	}
	repeats := outcome == NotExecuted && protect.IsRedirect(r.status)
	if repeats && !o.keepsScope(r.sent.Get("Location")) {
		outcome, r.mark = Executed, onced.OutcomeDeclined // Nothing has run, so it must not block the order.
	}
	e := protect.Ending{Outcome: outcome}
	switch {
	case outcome == Executed:
		e.Response = o.storedResponse(r, repeats)
	case outcome == Unknown:
		e.Reason = reason
	case repeats:
		e.Redirect = o.storedResponse(r, true)
	}
	return e
}

// finish stores the handler's response and then sends it. If storing takes too long, the client gets an
// error, and finish keeps trying. It does so in this goroutine, because a graceful shutdown waits for it.
func (o *operation) finish(h *holder) {
	r := &h.recorder
	_, reported := protect.ReportedOutcome(r.sent)
	isRefusal := r.status == http.StatusUnauthorized || r.status == http.StatusTooManyRequests
	e := o.steps.end(o.endingOf(r))
	recorded := e // The client gets the response for e, even if the record says something else.
	switch {
	case o.claimed.Load():
		e, recorded = protect.Ending{Outcome: Executed}, protect.Ending{Outcome: NotExecuted}
	case isRefusal && !reported && e.Outcome == NotExecuted && o.answerer != nil:
		recorded = o.lookUpRefusal(r.status)
	}
	result, final := o.conclude(recorded)
	switch stop := o.steps.stopped(); {
	case result.Other != nil:
		o.replay(*result.Other)
	case stop != nil:
		o.w.Header().Set(protect.OutcomeHeader, "unknown") // for a gateway in front of the service
		o.fail(stop.problem())
	case (e.Response != nil || e.Redirect != nil) && !result.Recorded:
		o.sendUnknown(result, final)
	case protect.Misleads(r.status, e.Outcome, o.attempt > 1 && (o.OnLapse == onced.Retry || o.Steps)):
		o.sendUnknown(result, final)
	default:
		o.setMarkers(false, result.Expires)
		passMark(r.sent, r.status, r.mark)
		o.send(r.status, r.sent, r.body.Bytes())
	}
	if !final {
		_ = http.NewResponseController(o.w).Flush()
		o.Logger.Warn("client: the outcome of an operation is not stored yet; trying again")
		o.keepRecording()
	}
}

// conclude tries to record how the handler has ended, for as long as its client can wait.
func (o *operation) conclude(e protect.Ending) (result protect.Result, final bool) {
	o.reservation.End(e)
	if result, final = o.record(o.CallTimeout); result.Other == nil {
		o.notifyEnded(o.reservation.Ending())
	}
	return result, final
}

// notifyEnded calls OnUnknown if the outcome of e is unknown.
func (o *operation) notifyEnded(e protect.Ending) {
	if e.Outcome == Unknown {
		o.notifier().ended(onced.Record{Token: o.reservation.State.Token, Attempt: o.attempt}, e, o.OnLapse, o.steps)
	}
}

// recordOnly records how the operation ended, without a response to the client.
func (o *operation) recordOnly(e protect.Ending) {
	o.reservation.End(e)
	o.keepRecording()
}

func (o *operation) keepRecording() {
	if _, final := o.record(o.RecordFor); !final {
		o.reservation.StopRenewing()
		o.Logger.Error("client: the outcome of an operation could not be stored")
	}
}

func (o *operation) record(timeout time.Duration) (result protect.Result, final bool) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(o.r.Context()), timeout)
	defer cancel()
	return o.reservation.Record(ctx)
}

// keepsScope reports whether a client that follows a redirect to location uses the same record. Otherwise,
// the redirect is stored, so that a retry does not run the operation here.
func (o *operation) keepsScope(location string) bool {
	if o.Scope == nil {
		return true
	}
	target, err := o.r.URL.Parse(location)
	if err != nil {
		return false
	}
	next := o.r.WithContext(o.r.Context())
	next.URL = target
	return o.scopeOf(next) == o.id.Scope
}

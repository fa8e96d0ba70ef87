package protect

import (
	"context"
	"strings"
	"time"

	"github.com/onced/onced"
)

// Ending describes how an operation ended.
type Ending struct {
	Outcome   Outcome
	Reason    string          // if Unknown: why, for operators
	Response  *onced.Response // if Executed
	Retention time.Duration   // of the response; 0 means the record's
	Redirect  *onced.Response // if NotExecuted because the service redirected the request
	ByLookup  bool            // if Executed: a lookup has found the response
	Stop      bool            // if Unknown: this process cannot continue a named operation
}

// Result is the result of recording an Ending. The zero value means that the Ending was not recorded,
// for example because another attempt is running.
type Result struct {
	Recorded  bool
	Expires   onced.Instant  // end of retention, if a response was stored
	Other     *onced.Record  // the completed record of another attempt, whose response counts instead
	Refusal   *onced.Problem // the state of the key, if it now belongs to another attempt
	Stopped   bool           // the operation has a name or steps, and now waits for a person
	Shortened bool           // the cluster has refused the whole response
}

const (
	minRetryDelay = 20 * time.Millisecond
	maxRetryDelay = 2 * time.Second
)

// End sets how the operation ended. Record stores it.
func (o *Operation) End(e Ending) {
	o.ending, o.State = e, o.State.Ended(e.Outcome)
}

// Response returns the response as it was stored: without its body if the Keeper refused it.
func (o *Operation) Response() *onced.Response { return o.ending.Response }

// Ending returns the ending as it is recorded. It is Unknown if the Keeper has refused the response for good.
func (o *Operation) Ending() Ending { return o.ending }

// Record stores the ending and retries each call until the Keeper accepts or refuses it. If ctx ends first,
// Record returns false and can be called again. The lease is renewed until Record returns true.
func (o *Operation) Record(ctx context.Context) (Result, bool) {
	whole := o.ending.Response
	for delay := minRetryDelay; ; delay = min(2*delay, maxRetryDelay) {
		before, response := o.State, o.ending.Response
		result, err := o.recordOnce(ctx)
		if o.State.Step == Done {
			o.StopRenewing()
			result.Recorded = result.Recorded && !o.refused
			result.Stopped = result.Stopped || o.stuck && o.Request.Operation == nil
			result.Shortened = o.ending.Response != whole
			return result, true
		}
		if o.State != before || o.ending.Response != response { // A shortened response needs no pause.
			continue
		}
		o.Log.Warn("recording the outcome of an operation failed; trying again", "step", o.State.Step.String(), "error", err)
		if !sleep(ctx, delay) {
			return Result{}, false
		}
	}
}

// recordOnce performs the current step once.
func (o *Operation) recordOnce(ctx context.Context) (Result, error) {
	ctx, cancel := context.WithTimeout(ctx, o.Timeout)
	defer cancel()
	switch o.State.Step {
	case Reserve:
		return o.recover(ctx)
	case Complete:
		return o.complete(ctx)
	}
	return o.recordWithoutResponse(ctx)
}

// complete stores the response. If the Keeper rejects it, complete shortens it for the next call.
func (o *Operation) complete(ctx context.Context) (Result, error) {
	rec, err := o.Keeper.Complete(ctx, onced.CompleteRequest{
		ID: o.Request.ID, Token: o.State.Token, Response: o.ending.Response, Retention: o.ending.Retention, ByLookup: o.ending.ByLookup,
	})
	if refusesResponse(err) {
		if !o.State.IsStep { // The client warns once, with the name of the step.
			o.Log.Error("the cluster rejected the response; storing it without its body or headers", "error", err)
		}
		o.End(o.ending.shortened())
		return Result{}, err
	}
	if o.State = o.State.Next(Event{Code: onced.CodeOf(err)}); o.State.Step == Report {
		o.Log.Warn("the cluster refused to complete an operation with steps", "error", err)
		o.ending, o.refused = Ending{Reason: "the response was refused: " + onced.AsProblem(err).Detail}, true
		o.stuck = onced.CodeOf(err) == onced.CodeOutcomeUnknown && onced.AsProblem(err).Advice() == onced.RetryStop
	}
	return Result{Recorded: err == nil, Expires: rec.ExpiresAt}, err
}

// shortened returns the ending with a smaller response: first without the body, then without the headers other
// than its mark. If nothing is left to remove, the outcome becomes unknown.
func (e Ending) shortened() Ending {
	var marks []onced.Header
	if mark, ok := e.Response.Mark(); ok {
		marks = append(marks, mark)
	}
	switch r := e.Response; {
	case !r.BodyOmitted:
		e.Response = &onced.Response{Status: r.Status, Headers: r.Headers, BodyOmitted: true}
	case len(r.Headers) > len(marks):
		e.Response = &onced.Response{Status: r.Status, Headers: marks, BodyOmitted: true}
	default:
		return Ending{}
	}
	return e
}

// recover reserves the key again after the reservation was lost, so that the response can be stored and the
// operation does not run a second time. If another attempt has the key, recover returns the state of that
// attempt.
func (o *Operation) recover(ctx context.Context) (Result, error) {
	token := o.State.Token
	granted, err := o.reserve(ctx, 0)
	switch {
	case o.State.Step != Done:
		return Result{}, err
	case err != nil:
		o.Log.Warn("the reservation was lost before the response was stored", "error", err)
		return Result{Refusal: onced.AsProblem(err)}, err
	case granted.Record.Token == token && granted.Record.Response.Equal(o.ending.Response):
		return Result{Recorded: true, Expires: granted.Record.ExpiresAt}, nil
	}
	o.Log.Warn("another response is already stored for this key; it is sent instead")
	return Result{Other: &granted.Record}, nil
}

// recordWithoutResponse releases the key if nothing was executed, and otherwise reports an unknown outcome.
func (o *Operation) recordWithoutResponse(ctx context.Context) (Result, error) {
	var rec onced.Record
	var err error
	if o.ending.Redirect != nil { // before the client can follow it
		if err = o.storeRedirect(ctx); err != nil {
			return Result{}, err
		}
	}
	if o.State.Step == Release {
		err = o.Keeper.Release(ctx, onced.ReleaseRequest{ID: o.Request.ID, Token: o.State.Token})
	} else {
		rec, err = o.Keeper.Complete(ctx, onced.CompleteRequest{
			ID: o.Request.ID, Token: o.State.Token, Unknown: true, Reason: shorten(o.ending.Reason, onced.MaxReason), Stop: o.ending.Stop,
		})
	}
	next := o.State.Next(Event{Code: onced.CodeOf(err)})
	if err == nil || next.Step != Done {
		o.State = next
		return Result{Recorded: err == nil, Stopped: rec.Operation != nil && rec.Operation.Stopped != ""}, err
	}
	result, decided := o.currentAttempt(ctx)
	if decided {
		o.State = next
	}
	return result, err
}

// Settle records what a lookup found out about an unknown attempt: Executed or NotExecuted. It never starts an
// attempt. If the record no longer has the token, Settle returns an error and changes nothing.
func Settle(ctx context.Context, k onced.Keeper, id onced.ID, token onced.Token, e Ending) error {
	if e.Outcome == NotExecuted {
		k = releasesByLookup{k}
		return k.Release(ctx, onced.ReleaseRequest{ID: id, Token: token})
	}
	for {
		_, err := k.Complete(ctx, onced.CompleteRequest{ID: id, Token: token, Response: e.Response, Retention: e.Retention, ByLookup: true})
		if e = e.shortened(); !refusesResponse(err) || e.Response == nil {
			return err
		}
	}
}

// releasesByLookup is a Keeper whose releases are all caused by lookups.
type releasesByLookup struct{ onced.Keeper }

// Release implements onced.Keeper.
func (k releasesByLookup) Release(ctx context.Context, r onced.ReleaseRequest) error {
	r.ByLookup = true
	return k.Keeper.Release(ctx, r)
}

// refusesResponse reports whether the Keeper does not store a response because of its content.
func refusesResponse(err error) bool {
	code := onced.CodeOf(err)
	return code == onced.CodeResponseTooLarge || code == onced.CodeInvalidRequest
}

// shorten returns text as valid UTF-8 with at most max bytes. If it is too long, it ends in "…".
func shorten(text string, max int) string {
	const mark = "…"
	if text = strings.ToValidUTF8(text, "?"); len(text) <= max {
		return text
	}
	return strings.ToValidUTF8(text[:max-len(mark)], "") + mark
}

// currentAttempt describes the attempt that has the key now. It returns false if it cannot read the record.
func (o *Operation) currentAttempt(ctx context.Context) (Result, bool) {
	rec, err := o.Keeper.Get(ctx, onced.GetRequest{ID: o.Request.ID})
	switch {
	case err != nil:
		return Result{}, onced.CodeOf(err) == onced.CodeKeyNotFound
	case !isSameRequest(rec, o.Request):
		return Result{}, true
	case rec.OrderStatus == onced.OrderPaid:
		return Result{Refusal: onced.GuardProblem(onced.CodeGuardDone, "order")}, true
	case rec.State == onced.StateCompleted && rec.Response != nil:
		return Result{Other: &rec}, true
	case rec.Token == o.State.Token:
		return Result{}, true
	case rec.State == onced.StateInProgress:
		p := onced.Problemf(onced.CodeRequestInProgress, "attempt %d took over and is running", rec.Attempt)
		p.RetryAfter = time.Second
		return Result{Refusal: p}, true
	case rec.State == onced.StateUnknown:
		return Result{Refusal: onced.Problemf(onced.CodeOutcomeUnknown, "attempt %d took over, and its outcome is unknown", rec.Attempt)}, true
	}
	return Result{}, true
}

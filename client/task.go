package client

import (
	"context"
	"fmt"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

// task is a function that runs once: a call of Once or of Step, or an attempt of a named operation.
type task struct {
	*protect.Operation
	account   string
	wait      time.Duration
	recordFor time.Duration // see Options.RecordFor
	notifier  *notifier     // nil for a step, because its operation reports it
	partOf    *namedAttempt // nil unless it is a step of a named operation
	active    *running      // of the named operation that it belongs to, or nil

	held    onced.Record    // the reservation; its Token is 0 unless the function has started
	failed  bool            // the function has returned an error, or has not returned
	ending  protect.Ending  // how the function has ended
	stuck   bool            // it has reported an unknown outcome that only an operator can settle
	steps   *steps          // those that the function can take; nil unless Request.Steps is set
	omitted *onced.Response // the response that was replayed without its body, or nil
}

// perform reserves the key of t, runs fn, and records the outcome. declined can be nil.
func perform[T any](ctx context.Context, t *task, fn func(context.Context, Attempt) (T, error), declined func(T) bool) (T, error) {
	var value, none T
	defer hold(t.Keeper, t.active)()
	granted, err := t.reserve(ctx)
	if err != nil {
		t.notifier.refused(err)
		return none, err
	}
	if granted.Replayed {
		return replay[T](t, granted.Record.Response)
	}
	result, err := t.run(ctx, granted, func(ctx context.Context, a Attempt) (response *onced.Response, err error) {
		runInside(ctx, func(ctx context.Context) { value, err = fn(ctx, a) })
		if err != nil {
			return nil, err
		}
		return responseToStore(value, declined, t), nil
	})
	switch {
	case err != nil:
		return none, err
	case result.Other != nil:
		return replay[T](t, result.Other.Response)
	}
	stored, err := resultOf[T](t.Response())
	if err == nil {
		return stored, nil
	}
	if runsAgain := t.Request.OnLapse == onced.Retry && t.Response().BodyOmitted; t.Request.Step != nil && !runsAgain {
		ctx.Value(stepsKey{}).(*steps).warnOfResult(t.Request.Step.Name, err)
	}
	return value, nil // The operation has happened, so its caller must get the result.
}

// replay returns the result that r stores, and notes in t if it is omitted.
func replay[T any](t *task, r *onced.Response) (T, error) {
	if r != nil && r.BodyOmitted {
		t.omitted = r
	}
	return resultOf[T](r)
}

// responseToStore returns the response for the result of a function. declined can be nil.
func responseToStore[T any](value T, declined func(T) bool, t *task) *onced.Response {
	response, err := markingDeclines(responseOf[T], declined, t.Log)(value)
	if err != nil && t.Request.Step == nil {
		t.Log.Error("client: the result of an operation has no JSON, so later calls get response_not_kept", "error", err)
	}
	return response
}

// hold makes Close of the keeper's Client, and that of a named operation, wait until release is called. operation can be nil.
func hold(keeper onced.Keeper, operation *running) (release func()) {
	var requests *running
	if c, ok := keeper.(*Client); ok {
		requests = &c.requests
	}
	requests.add(1)
	operation.add(1)
	return func() { operation.add(-1); requests.add(-1) }
}

// reserve returns a replay, or a reservation with which the function can start now.
func (t *task) reserve(ctx context.Context) (onced.ReserveResult, error) {
	if ctx.Err() != nil {
		return onced.ReserveResult{}, fmt.Errorf("nothing was started: %w", ctx.Err())
	}
	granted, err := t.Reserve(ctx, t.wait)
	if t.State.Step == protect.Run && ctx.Err() != nil {
		err = fmt.Errorf("nothing was started: %w", ctx.Err())
	}
	if err != nil && (t.State.Step == protect.Run || t.State.Step == protect.Release) {
		if t.partOf != nil { // No other step may start during the release.
			t.partOf.stepEnded(t.Request.Step.Name, t, err)
		}
		t.record(ctx, protect.Ending{Outcome: NotExecuted})
	}
	return granted, err
}

// run runs fn and records how it has ended. Without an error, the result has a response that is stored.
func (t *task) run(ctx context.Context, granted onced.ReserveResult, fn func(context.Context, Attempt) (*onced.Response, error)) (protect.Result, error) {
	r := t.Request
	inner, cancel := context.WithCancelCause(context.WithValue(ctx, reservationKey{}, granted.Record))
	defer cancel(nil)
	if r.Timeout > 0 {
		end := time.Now().Add(r.Timeout)
		timed, stop := context.WithDeadline(inner, end)
		defer stop()
		inner = &deadlineContext{timed, end.Round(0), cancel}
	}
	if r.Steps {
		t.steps = newSteps(t.Operation, granted, t.account, t.recordFor)
	}
	if r.Step == nil { // An operation does not take the steps of one around it.
		inner = context.WithValue(inner, stepsKey{}, t.steps)
	}
	t.LeaseEnds = func(_ error, lost bool) {
		if lost || r.OnLapse == onced.Retry {
			cancel(ErrLost)
		}
	}
	t.StartRenewing(context.WithoutCancel(ctx))
	t.held, t.failed = granted.Record, true
	returned := false
	defer func() {
		if !returned {
			t.record(ctx, t.steps.end(protect.Ending{Outcome: Unknown, Reason: "the function panicked"}))
		}
	}()
	response, err := fn(inner, Attempt{Key: string(r.Key), Number: t.held.Attempt, Token: t.held.Token})
	returned, t.failed = true, err != nil
	result, final := t.record(ctx, t.steps.end(endingAfter(response, err)))
	switch stop := t.steps.stopped(); {
	case stop != nil:
		return result, stop.forCaller()
	case err != nil || result.Recorded || result.Other != nil:
		return result, t.ownError(err)
	}
	return result, notStored(r, result, final, t.recordFor)
}

// endingAfter returns the ending for the result of a function.
func endingAfter(response *onced.Response, err error) protect.Ending {
	switch {
	case err == nil:
		return protect.Ending{Outcome: Executed, Response: response}
	case isOwn(err, ErrNotExecuted):
		return protect.Ending{Outcome: NotExecuted}
	}
	return protect.Ending{Outcome: Unknown, Reason: fmt.Sprintf("the function failed: %.200s", err)}
}

// record records an ending. If that takes longer than one call may, it continues in the background, and final is false.
func (t *task) record(ctx context.Context, e protect.Ending) (result protect.Result, final bool) {
	if t.partOf != nil && e.Outcome == NotExecuted {
		t.partOf.beforeRelease(t.Request.Step.Name)
	} else if t.partOf != nil && e.Outcome == Unknown {
		e.Reason = functionFailed
	}
	t.ending = e
	t.End(e)
	ctx = context.WithoutCancel(ctx)
	first, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	result, final = t.Record(first)
	t.stuck = e.Outcome == Unknown && result.Recorded && !recovers(t.Request)
	if result.Other == nil {
		t.notifier.ended(t.held, t.Ending(), t.Request.OnLapse, t.steps)
	}
	if final {
		return result, true
	}
	t.Log.Warn("client: the outcome of an operation is not stored yet; trying again")
	if t.Request.Operation != nil && e.Outcome == NotExecuted { // Its caller is told that it is pending.
		t.End(protect.Ending{Outcome: Unknown, Reason: "the function failed before its first step"})
	}
	release := hold(t.Keeper, t.active)
	go func() {
		defer release()
		defer t.StopRenewing()
		ctx, cancel := context.WithTimeout(ctx, t.recordFor)
		defer cancel()
		if _, final := t.Record(ctx); !final {
			t.Log.Error("client: the outcome of an operation could not be stored")
		}
	}()
	return result, false
}

// recovers reports whether an unknown outcome of r can be settled without an operator.
func recovers(r onced.ReserveRequest) bool {
	return r.OnLapse == onced.Retry || r.Steps || r.Lookup != nil || r.Pays != nil
}

// notStored returns the problem for an operation whose response is not stored. final says that it never will be.
func notStored(r onced.ReserveRequest, result protect.Result, final bool, recordFor time.Duration) *onced.Problem {
	p := &onced.Problem{Code: onced.CodeOutcomeUnknown}
	if result.Stopped || final && !recovers(r) && (result.Refusal == nil || result.Refusal.Advice() != onced.RetrySameKey) { // no other attempt is running or can take over
		recordFor = 0
	}
	p.AdviseUnknown(0, recordFor)
	return p
}

package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"runtime/debug"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/wire"
)

// This file runs one attempt of a named operation, and decides how it ends.

// functionFailed is a reason without the error, which can quote the input, because reasons reach notifications.
const functionFailed = "the function failed"

var errStalled = fmt.Errorf("no step has started or ended within the timeout: %w", context.DeadlineExceeded)

// attempt runs the function under a reservation, and records how it has ended. It ignores the end of ctx.
func (o *Operation[In, Out]) attempt(ctx context.Context, t *task, granted onced.ReserveResult, text string) (Out, error) {
	var value, none Out
	a := newNamedAttempt(t, granted, o.options.Pays.Within)
	e, cause := a.run(ctx, t, func(ctx context.Context) (*onced.Response, error) {
		input, err := o.readInput(a, text)
		if err == nil {
			value, err = o.fn(ctx, input)
		}
		if err != nil {
			return nil, err
		}
		return responseToStore(value, o.options.Declined, t), nil
	})
	result, _ := t.record(ctx, e)
	switch {
	case result.Other != nil:
		return namedResult[Out](result.Other.Response)
	case !result.Recorded || e.Outcome == Unknown:
		return none, t.unfinished(cmp.Or(cause, errors.New("the result could not be stored")), result)
	case e.Outcome == NotExecuted:
		return none, cause
	case cause != nil:
		t.Log.Warn("client: a named operation has ended without its payment", "error", cause)
		return namedResult[Out](e.Response)
	case a.payment.isSet() && a.begun && !a.marked && !e.Response.Declines():
		o.unmarked.Do(func() {
			t.Log.Error("client: an operation with Pays has no step with Pays, so a resume would pay without asking; set StepOptions.Pays")
		})
	}
	if stored, err := resultOf[Out](t.Response()); err == nil {
		return stored, nil
	}
	return value, nil // The operation has happened, so its caller must get the result.
}

// readInput decodes the input of an attempt, and determines its order. That can fail after a deploy.
func (o *Operation[In, Out]) readInput(a *namedAttempt, text string) (In, error) {
	input, err := decodeInput[In](text)
	if err != nil {
		return input, err
	}
	if a.payment = o.paymentOf(input); a.payment.isSet() {
		err = a.payment.validate(o.options.Timeout)
	}
	a.hasInput = err == nil
	return input, err
}

// run returns the ending of the attempt, and the error that has caused it. If it gives the attempt up, fn can still be running.
func (a *namedAttempt) run(ctx context.Context, t *task, fn func(context.Context) (*onced.Response, error)) (protect.Ending, error) {
	ctx = context.WithValue(context.WithoutCancel(ctx), accountKey{}, t.account)
	ctx = context.WithValue(context.WithValue(ctx, reservationKey{}, t.held), stepsKey{}, a.steps)
	inner, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	t.LeaseEnds = func(_ error, lost bool) {
		if lost {
			abort(ErrLost)
		}
	}
	t.StartRenewing(ctx)
	var response *onced.Response
	done := make(chan error, 1)
	go func() {
		err := errors.New("the function called runtime.Goexit")
		defer func() {
			a.awaitSteps(err)
			done <- err
		}()
		defer recoverAsError(&err, t.Log)
		runInside(inner, func(ctx context.Context) { response, err = fn(ctx) })
	}()
	select {
	case err := <-done:
		return a.endingAfter(response, err)
	case <-a.watchdog.C:
		defer abort(errStalled)
		return a.giveUp(errStalled)
	case <-inner.Done():
		return a.giveUp(ErrLost)
	}
}

// recoverAsError turns a panic into an error, because nothing else would recover it in the background. It must be deferred.
func recoverAsError(err *error, log *slog.Logger) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("panic: %v", cause)
		log.Error("client: a named operation panicked", "cause", cause, "stack", string(debug.Stack()))
	}
}

// endingAfter is for an attempt whose function and steps have returned.
func (a *namedAttempt) endingAfter(response *onced.Response, err error) (protect.Ending, error) {
	canceled := a.cancellation(err)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.stop != nil && err == nil {
		err = a.stop.err
	}
	switch {
	case !a.hasInput:
		return stopping("the stored input does not fit the function anymore; see the log of the service"), err
	case err != nil && !a.begun && onced.CodeOf(err) != onced.CodePending: // A nested call can be pending.
		return protect.Ending{Outcome: NotExecuted}, err
	case a.stop != nil:
		e, cause := a.stop.ending()
		if !errors.Is(err, a.stop.err) { // It can be the reason why the step was canceled.
			cause = errors.Join(cause, err)
		}
		return e, cause
	case err != nil && canceled == nil:
		for name, refusal := range a.passed {
			if errors.Is(err, refusal) {
				return stopping(fmt.Sprintf("the function needs step %q, but an earlier attempt has continued without it", name)), err
			}
		}
		return protect.Ending{Outcome: Unknown, Reason: functionFailed}, err
	case a.skipped() != "":
		return a.endingOfSkip()
	case canceled != nil:
		response = canceledResponse(canceled)
	}
	return protect.Ending{Outcome: Executed, Response: response}, err
}

// giveUp ends an attempt whose function, or one of whose steps, has not returned.
func (a *namedAttempt) giveUp(cause error) (protect.Ending, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.ended, a.givenUp = true, true
	a.endWaiting()
	switch {
	case a.stop != nil:
		return a.stop.ending()
	case cause == errStalled && a.waiting > 0 && len(a.limits) == 0 && a.skipped() != "":
		return a.endingOfSkip()
	}
	return protect.Ending{Outcome: Unknown, Reason: cause.Error()}, cause
}

func (a *namedAttempt) endingOfSkip() (protect.Ending, error) {
	err := fmt.Errorf("the function has skipped step %q, which an earlier attempt began", a.skipped())
	return stopping(err.Error()), err
}

func (s *stop) ending() (protect.Ending, error) {
	return protect.Ending{Outcome: Unknown, Reason: s.reason(), Stop: s.isFinal()}, fmt.Errorf("step %.80q: %w", s.step, s.err)
}

// stopping returns an Ending that tells the cluster to pass the operation on, because this process cannot continue it.
func stopping(reason string) protect.Ending {
	return protect.Ending{Outcome: Unknown, Reason: reason, Stop: true}
}

// unfinished logs why an attempt has not ended its operation, and returns the error for the caller.
func (t *task) unfinished(cause error, result protect.Result) error {
	if result.Stopped {
		t.Log.Error("client: a named operation has stopped, and waits for a person", "error", cause)
	} else {
		t.Log.Warn("client: an attempt of a named operation has failed; it will be resumed", "error", cause)
	}
	return withCause(onced.PendingProblem(result.Stopped), cause)
}

// withCause adds a cause to the error, but not to the detail, which customers can see.
func withCause(p *onced.Problem, cause error) error {
	if errors.Is(cause, ErrNotExecuted) { // An operation around this one would conclude that nothing has happened.
		cause = errors.New(cause.Error())
	}
	return fmt.Errorf("%w Cause: %w", p, cause)
}

// canceledResponse returns what all clients store for an operation that has ended with onced.CodePaymentCanceled.
func canceledResponse(p *onced.Problem) *onced.Response {
	body, _ := json.Marshal(map[string]any{"code": p.Code, "detail": p.Detail}) // It cannot fail.
	return &onced.Response{Status: http.StatusConflict, Headers: []onced.Header{{Name: "Content-Type", Value: wire.ProblemType}, declinedMark}, Body: body}
}

// namedResult is like resultOf, but returns the error that a canceledResponse stores.
func namedResult[T any](r *onced.Response) (none T, err error) {
	if r != nil && r.Status == http.StatusConflict {
		if p := wire.DecodeProblem(r.Body, r.Status); p.Code == onced.CodePaymentCanceled {
			return none, p
		}
	}
	return resultOf[T](r)
}

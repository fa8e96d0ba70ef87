package client

import (
	"context"
	"errors"
	"net/http"
	"reflect"
	"runtime"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

// This file makes an error speak only for its own operation. ErrNotExecuted or the advice of an inner call says nothing
// about what the code around that call has done before it.

// innerError is an error that has left a call inside other protected code.
type innerError struct{ error }

func (e *innerError) Unwrap() error { return e.error }

func isInner(err error) bool {
	_, ok := errors.AsType[*innerError](err)
	return ok
}

type depthKey struct{}

// contextDepth returns how many calls of runInside have led to ctx.
func contextDepth(ctx context.Context) int {
	depth, _ := ctx.Value(depthKey{}).(int)
	return depth
}

// runInside runs a user's function, step, lookup, or handler.
//
//go:noinline
func runInside(ctx context.Context, fn func(context.Context)) {
	fn(context.WithValue(ctx, depthKey{}, contextDepth(ctx)+1))
}

// stackDepth returns how many calls of runInside this goroutine is in. It reveals an inner call with an unrelated context.
func stackDepth() (depth int) {
	name := runtime.FuncForPC(reflect.ValueOf(runInside).Pointer()).Name()
	stack := make([]uintptr, 1024)
	for _, pc := range stack[:runtime.Callers(0, stack)] {
		if runtime.FuncForPC(pc-1).Name() == name {
			depth++
		}
	}
	return depth
}

// isNested reports whether the caller is inside protected code.
func isNested(ctx context.Context) bool { return contextDepth(ctx)+stackDepth() > 0 }

// markInnerStep is like markInner, but leaves the error of a step unchanged for its own operation.
func markInnerStep(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if outer, _ := ReservationOf(ctx); outer.Scope == onced.StepScope || stackDepth() > contextDepth(ctx) {
		return markInner(ctx, err)
	}
	return err
}

// markInner returns the error with which a call ends. It wraps only those that the code around the call could take for
// its own, so that all others can be compared with ==.
func markInner(ctx context.Context, err error) error {
	p, isProblem := errors.AsType[*onced.Problem](err)
	speaks := isProblem || errors.Is(err, ErrNotExecuted) || errors.Is(err, ErrNotFound)
	if !speaks || !isNested(ctx) {
		return err
	}
	if isProblem && p.Code.IsGuard() {
		s, _ := ctx.Value(stepsKey{}).(*steps)
		if s != nil && !errors.Is(err, ErrNotExecuted) { // The records of the steps say what has happened.
			return err
		}
	}
	if o, ok := ctx.Value(operationKey{}).(*operation); ok {
		o.noteInner(onced.AsProblem(err))
	}
	return &innerError{err}
}

// noteInner tells a request about the error of a call in its handler.
func (o *operation) noteInner(p *onced.Problem) {
	o.innerFailed.Store(true)
	if !p.Code.IsGuard() {
		o.innerStatus.Store(int64(p.Code.Info().Status))
	}
	if p.Code == onced.CodeConflict && p.Record != nil && p.Record.ID == o.id {
		o.Logger.Warn("client: a handler has called onced with the key of its own request; take the middleware off this route")
	}
}

// isOwn is like errors.Is, but it ignores the errors of inner calls.
func isOwn(err, target error) bool {
	if !isInner(err) {
		return errors.Is(err, target)
	}
	if e, ok := err.(interface{ Is(error) bool }); ok && e.Is(target) && !errors.Is(errors.Unwrap(err), target) {
		return true
	}
	switch e := err.(type) {
	case *innerError:
		return false
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), func(part error) bool { return isOwn(part, target) })
	}
	return isOwn(errors.Unwrap(err), target)
}

// ownError returns the error of a call or a step. If its function has failed with the error of an inner call, the
// caller must not conclude that nothing has run, or that all is done.
func (t *task) ownError(err error) error {
	if err == nil || t.ending.Outcome != Unknown {
		return err
	}
	p := onced.AsProblem(err)
	isRefusal := p.Record != nil || p.Code.IsGuard() || p.Code == onced.CodeKeyExpired // Only an inner call causes these.
	if !isInner(err) && !isRefusal {
		return err
	}
	return withCause(notStored(t.Request, protect.Result{}, true, t.recordFor), err)
}

// passesOnInner reports whether a handler's response can stand for the error of an inner call.
func (o *operation) passesOnInner(status int, outcome Outcome) bool {
	if !o.innerFailed.Load() {
		return false
	}
	hasOncePer := o.subject != nil && o.subject.OncePer != onced.Guard{}
	guarded := hasOncePer || o.payment.isSet()
	seemsDeclined := declinesByStatus(status) && status != http.StatusPaymentRequired // 402 is the handler's own decline.
	opensGuard := guarded && !o.Steps && seemsDeclined
	return status == int(o.innerStatus.Load()) || outcome == NotExecuted || opensGuard
}

// mayHaveEffect reports whether w belongs to a protected handler without steps.
func mayHaveEffect(w http.ResponseWriter) bool {
	switch w := w.(type) {
	case *holder:
		return !w.o.Steps
	case interface{ Unwrap() http.ResponseWriter }:
		return mayHaveEffect(w.Unwrap())
	}
	return false
}

package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/onced/onced"
)

// quietTime is the time without a step after which the parallel branches count as ended.
const quietTime = 250 * time.Millisecond

// namedAttempt is what the steps of a named operation share in addition to those of any other.
type namedAttempt struct {
	*steps
	watchdog *time.Timer   // fires if no step starts or ends in time
	within   time.Duration // see OperationPays

	// noWaiting is closed once the function has called all steps of earlier attempts, or can call no more.
	noWaiting  chan struct{}
	endWaiting func() // closes it

	// These are set before the function starts.
	hasInput bool
	payment  Payment

	// steps.mu protects these fields.
	limits     map[string]time.Duration // the timeouts of the running steps
	unexecuted map[string]bool          // those of them that are to be released
	parallel   bool                     // two steps have run at the same time
	givenUp    bool                     // it has ended before its function or a step
	waiting    int                      // the goroutines that wait for noWaiting
	begun      bool                     // this attempt or an earlier one may have begun a step
	marked     bool                     // a step has Pays
	canceled   []error                  // of the steps whose payment was canceled
	passed     map[string]error         // of the steps without which an earlier attempt has continued
}

// newNamedAttempt makes t the holder of a reservation.
func newNamedAttempt(t *task, granted onced.ReserveResult, within time.Duration) *namedAttempt {
	t.held, t.steps = granted.Record, newSteps(t.Operation, granted, t.account, t.recordFor)
	a := &namedAttempt{
		steps: t.steps, watchdog: time.NewTimer(t.Request.Timeout), within: within, noWaiting: make(chan struct{}),
		limits: map[string]time.Duration{}, unexecuted: map[string]bool{}, begun: len(t.steps.earlier) > 0, passed: map[string]error{},
	}
	a.named, a.active, a.endWaiting = a, t.active, sync.OnceFunc(func() { close(a.noWaiting) })
	return a
}

// markPayment makes the step t pay the order of its operation. a can be nil.
func (a *namedAttempt) markPayment(t *task) error {
	if a == nil || !a.payment.isSet() {
		return errors.New("a step with Pays requires a named operation with the option Pays; see RegisterOperation")
	}
	a.payment.addTo(t.Operation)
	t.Request.Pays.Within = a.within
	return a.payment.checkOptions(t.Request.OnLapse, t.Request.Timeout)
}

// namedStep is performStep for a named operation.
func namedStep[T any](ctx context.Context, a *namedAttempt, t *task, fn func(context.Context, Attempt) (T, error), options *StepOptions[T]) (result T, err error) {
	name := t.Request.Step.Name
	if outer, _ := ReservationOf(ctx); outer.Scope == onced.StepScope {
		return result, a.refuse(name, errors.New("it is inside another step, where a resume would skip it"))
	}
	isNew := !slices.Contains(a.earlier, name)
	a.noteCall()
	if isNew { // It could be an earlier step under a new name.
		a.awaitEarlierSteps(ctx)
	}
	if cause := context.Cause(ctx); a.cancellation(cause) != nil { // An errgroup cancels the branches beside the payment.
		if isNew {
			return result, cause
		}
		ctx = context.WithoutCancel(ctx) // The operation cannot end without this step.
	}
	if err := a.enter(t, isNew); err != nil {
		return result, err
	}
	defer func() { a.leave(t, err) }()
	return performStep(ctx, a.steps, t, func(ctx context.Context, attempt Attempt) (_ T, err error) {
		a.restartWatchdog() // The lookups do not count toward the time of the function.
		defer recoverAsError(&err, t.Log)
		return fn(ctx, attempt)
	}, options)
}

// noteCall lets the new steps start if the function has now called all earlier ones.
func (a *namedAttempt) noteCall() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.skipped() == "" {
		a.endWaiting()
	}
}

// awaitEarlierSteps waits until noWaiting is closed, or ctx is canceled, as after an error in another branch. It ignores a
// deadline, which would hide a skipped step from the watchdog.
func (a *namedAttempt) awaitEarlierSteps(ctx context.Context) {
	a.addWaiting(1)
	defer a.addWaiting(-1)
	select {
	case <-a.noWaiting:
	case <-ctx.Done():
		if ctx.Err() == context.DeadlineExceeded {
			<-a.noWaiting
		}
	}
}

func (a *namedAttempt) addWaiting(n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.waiting += n
}

// enter notes that a step is running, or returns why it cannot start.
func (a *namedAttempt) enter(t *task, isNew bool) error {
	defer a.restartWatchdog()
	a.mu.Lock()
	defer a.mu.Unlock()
	name := t.Request.Step.Name
	switch {
	case a.stop != nil:
		return a.stop.prevents(name)
	case isNew && a.skipped() != "":
		err := fmt.Errorf("client: step %q cannot start before step %q, which an earlier attempt began", name, a.skipped())
		if !a.ended { // The function must not succeed without it.
			a.stop = &stop{step: name, err: err}
			a.endWaiting()
		}
		return err
	}
	a.parallel = a.parallel || len(a.limits) > 0
	a.limits[name], a.begun, a.marked = t.Request.Timeout, true, a.marked || t.Request.Pays != nil
	return nil
}

// beforeRelease lets the other branches take their steps first. A released step never runs again if its attempt then starts
// another one.
func (a *namedAttempt) beforeRelease(name string) {
	a.restartWatchdog()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.unexecuted[name] = true
	for seen := 0; a.parallel && !a.givenUp && seen != len(a.names); {
		if len(a.limits) == len(a.unexecuted) {
			seen = len(a.names)
		}
		a.mu.Unlock()
		time.Sleep(quietTime)
		a.mu.Lock()
	}
}

// leave notes that a step has returned err.
func (a *namedAttempt) leave(t *task, err error) {
	defer a.restartWatchdog()
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.limits, t.Request.Step.Name)
	delete(a.unexecuted, t.Request.Step.Name)
	if t.isCanceled(err) {
		a.canceled = append(a.canceled, err)
	} else if t.held.Token == 0 && errors.Is(err, ErrNotExecuted) {
		a.passed[t.Request.Step.Name] = err
	}
}

// extend gives a running step more time.
func (a *namedAttempt) extend(name string, d time.Duration) {
	defer a.restartWatchdog()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.limits[name] += d
}

func (a *namedAttempt) restartWatchdog() {
	a.mu.Lock()
	defer a.mu.Unlock()
	longest := a.template.Request.Timeout
	for _, limit := range a.limits {
		longest = max(longest, limit)
	}
	a.watchdog.Reset(longest)
}

// isCanceled reports whether the cluster has canceled the payment of the step t, which has returned err.
func (t *task) isCanceled(err error) bool {
	return !t.failed && onced.CodeOf(err) == onced.CodePaymentCanceled
}

// cancellation returns the canceled payment of this attempt that err wraps, or nil.
func (a *namedAttempt) cancellation(err error) *onced.Problem {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, own := range a.canceled {
		if errors.Is(err, own) {
			return onced.AsProblem(own)
		}
	}
	return nil
}

// awaitSteps waits for the steps of a function that has returned err, and admits no further ones.
func (a *namedAttempt) awaitSteps(err error) {
	if a.cancellation(err) != nil { // Other branches can still be on their way.
		a.awaitEarlierSteps(context.Background())
	}
	a.mu.Lock()
	a.ended = true
	a.mu.Unlock()
	a.endWaiting()
	a.running.Wait()
}

package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// ErrNotExecuted is the error with which the function of Once or Step says that nothing happened, so that it can run
// again. The function can wrap it. After any other error, the operation may have happened.
var ErrNotExecuted = errors.New("nothing was executed")

// Attempt is what the function of Once or Step knows about its run.
type Attempt struct {
	Key    string      // is the same in all attempts; pass it to the provider as the idempotency key
	Number uint32      // 1 for the first attempt, plus 1 for each takeover
	Token  onced.Token // a fencing token
}

// OnceOptions configures Once. All fields are optional. Those without a comment are as in Options.
type OnceOptions[T any] struct {
	// Request is the content of the operation. It is compared as JSON, and another one for the same key is a conflict.
	Request any
	// Account keeps the keys of customers apart. "" means the tenant of the Client or of its token.
	Account string
	// Scope keeps the keys of services apart.
	Scope string

	// Pays pays each order once, whatever the keys of its calls. It requires Timeout, and refuses a call as OncePer does.
	Pays   Payment
	Labels Labels
	// OncePer and OneAtATime each require a Name, such as "payment". If a guard refuses the call, nothing has run, and the
	// error is an *onced.Problem for which Code.IsGuard is true.
	OncePer, OneAtATime onced.Guard
	// Declined reports whether a result of the function or of the lookup means that the operation had no effect, as for a
	// declined card. The result is stored, but OncePer and Pays let another key run. nil means that of RegisteredLookup.
	Declined func(T) bool

	// Lease, Retention, Tombstone, and OnLapse work as in Options.
	Lease, Retention, Tombstone time.Duration
	OnLapse                     onced.OnLapse
	// Wait is how long a duplicate waits for a running operation, or a guarded call for its turn.
	Wait time.Duration
	// Timeout ends the context of the function. Once still waits for the function, and keeps the key reserved.
	Timeout time.Duration

	// Lookup returns the result of an operation whose outcome is unknown, or ErrNotFound. It requires Timeout, and is only
	// asked for this call.
	Lookup func(context.Context, Question) (T, error)
	// RegisteredLookup replaces Lookup with one that also runs in the background. Scope defaults to its scope.
	RegisteredLookup *RegisteredLookup[T]
	LookupByAccount  bool
	Steps            bool
	OnUnknown        func(UnknownOutcome)
	// Logger defaults to that of the Client.
	Logger *slog.Logger
}

// RegisteredLookup is a lookup for Once that also runs in the background.
type RegisteredLookup[T any] struct {
	table       any
	name, scope string
	lookup      func(context.Context, Question) (T, error)
	declined    func(T) bool
}

// RegisterLookup settles unknown outcomes in the background, also those of other instances and of earlier processes. It
// is responsible for the calls of Once that have the result as their RegisteredLookup. All instances of the service must
// share the name, such as "billing/invoice", and nothing else in the cluster may use it.
//
// Call it at startup. The lookups stop when ctx ends or the Client is closed. Until then, the process cannot register
// the same name and scope again.
func RegisterLookup[T any](ctx context.Context, keeper onced.Keeper, name, scope string, lookup func(context.Context, Question) (T, error)) (*RegisteredLookup[T], error) {
	return RegisterLookupWithDeclines(ctx, keeper, name, scope, lookup, nil)
}

// RegisterLookupWithDeclines is like RegisterLookup, for operations that can be declined. See OnceOptions.Declined.
func RegisterLookupWithDeclines[T any](ctx context.Context, keeper onced.Keeper, name, scope string, lookup func(context.Context, Question) (T, error), declined func(T) bool) (*RegisteredLookup[T], error) {
	if lookup == nil {
		return nil, errors.New("client: RegisterLookup requires a function")
	}
	log := loggerOf(keeper, nil)
	a, err := newAnswerer(keeper, finder(lookup, markingDeclines(foundResult[T], declined, log), nil), defaultCallTimeout, log)
	if err == nil {
		err = poll(ctx, keeper, a, onced.QuestionsRequest{Name: name, Scope: scope})
	}
	if err != nil {
		return nil, fmt.Errorf("client: RegisterLookup: %w", err)
	}
	return &RegisteredLookup[T]{tableOf(keeper), name, scope, lookup, declined}, nil
}

// Once runs fn once for each key, and returns its result. Later calls return the stored result. It is stored as JSON,
// which the clients in other languages can read, and the first call also returns what was stored. options can be nil.
//
// If fn fails, Once returns its error. The outcome is then unknown unless the error is ErrNotExecuted. A panic also makes
// it unknown. If onced refuses the call or cannot store the result, the error is an *onced.Problem. Its advice is
// onced.RetryStop as soon as only an operator can settle the key.
//
// If fn returns ErrNotExecuted or a problem from an inner call, it may have had other effects, so the error is
// onced.CodeOutcomeUnknown. If it has had none, return errors.Join(ErrNotExecuted, err). In a handler, use WriteRefusal.
// An inner call wraps these errors, so test them with errors.Is or errors.As. In another goroutine, it is only recognized
// if its context derives from that of fn.
//
// The end of ctx reaches fn, but does not interrupt the calls to the cluster. If a shutdown cancels ctx, pass
// context.WithoutCancel(ctx), so that running operations can finish.
func Once[T any](ctx context.Context, keeper onced.Keeper, key string, fn func(context.Context, Attempt) (T, error), options *OnceOptions[T]) (T, error) {
	claim(ctx, key)
	var none T
	o := *cmp.Or(options, &OnceOptions[T]{})
	// Fiber reuses the memory of a request's strings, and the result may be stored after the request has ended.
	key, o.Account, o.Scope = strings.Clone(key), strings.Clone(o.Account), strings.Clone(o.Scope)
	if o.Declined == nil && o.RegisteredLookup != nil {
		o.Declined = o.RegisteredLookup.declined
	}
	t, err := o.newTask(keeper, key)
	if err == nil && fn == nil {
		err = errors.New("the function is nil")
	}
	if err != nil {
		return none, markInner(ctx, fmt.Errorf("client: Once: %w", err))
	}
	t.notifier = &notifier{keeper, o.OnUnknown, t.Log, o.Account, t.Request.ID}
	result, err := perform(ctx, t, fn, o.Declined)
	noteRefusal(ctx, err)
	return result, markInner(ctx, err)
}

func (o OnceOptions[T]) newTask(keeper onced.Keeper, key string) (*task, error) {
	if stored.IsPlaceholder(key) || key == "<nil>" {
		return nil, onced.Problemf(onced.CodeKeyInvalid, "the key is a placeholder, which all operations would share")
	}
	lookupName := ""
	if l := o.RegisteredLookup; l != nil {
		switch {
		case o.Lookup != nil:
			return nil, errors.New("the options have both Lookup and RegisteredLookup; remove one of them")
		case l.table != tableOf(keeper):
			return nil, errors.New("the RegisteredLookup belongs to another client; register it with this one")
		case o.Scope != "" && o.Scope != l.scope:
			return nil, fmt.Errorf("the Scope is %q, but the lookup was registered for %q; use the same scope", o.Scope, l.scope)
		case o.Declined != nil && l.declined == nil:
			return nil, errors.New("the RegisteredLookup would store a decline as a success; register it with RegisterLookupWithDeclines")
		}
		o.Lookup, o.Scope, lookupName = l.lookup, l.scope, l.name
	}
	if err := checkRecovery(o.Lookup != nil, o.Steps, o.OnLapse, o.Timeout); err != nil {
		return nil, err
	}
	sum, err := fingerprintOf(o.Request)
	if err != nil {
		return nil, err
	}
	subject, err := o.subject()
	if err != nil {
		return nil, err
	}
	t := &task{account: o.Account, wait: o.Wait, recordFor: defaultRecordFor, Operation: &protect.Operation{
		Keeper: keeper, Timeout: defaultCallTimeout, Log: loggerOf(keeper, o.Logger),
		Request: onced.ReserveRequest{
			ID: onced.ID{Scope: o.Scope, Key: onced.Key(key)}, Fingerprint: sum, Steps: o.Steps, Subject: subject,
			Lease: cmp.Or(o.Lease, onced.DefaultLease), Retention: o.Retention, Tombstone: o.Tombstone, OnLapse: o.OnLapse, Timeout: o.Timeout,
		},
	}}
	warnOfUncompared(reflect.ValueOf(o.Request), orDefaultLog(t.Log), 0)
	if o.Account != "" {
		t.Request.Tenant = onced.TenantOf(o.Account)
	}
	if o.Pays.isSet() {
		if err := cmp.Or(o.Pays.checkOptions(o.OnLapse, o.Timeout), o.Pays.validate(o.Timeout)); err != nil {
			return nil, err
		}
		o.Pays.addTo(t.Operation)
	}
	if o.Lookup != nil {
		t.Request.Lookup = &onced.Lookup{Name: lookupName, Account: o.Account, ByAccount: o.LookupByAccount || o.Account == ""}
		t.Answerer, err = newAnswerer(keeper, finder(o.Lookup, markingDeclines(foundResult[T], o.Declined, t.Log), nil), t.Timeout, t.Log)
	}
	return t, err
}

// subject returns the labels and guards of the call, or nil.
func (o OnceOptions[T]) subject() (*onced.Subject, error) {
	g := guards{o.OncePer, o.OneAtATime}
	if !g.exist() && len(o.Labels) == 0 {
		return nil, nil
	}
	if g.unnamed() {
		return nil, errors.New(`a guard requires a Name that says what the operation does, such as "payment"`)
	}
	if err := cmp.Or(g.check(), o.Labels.check()); err != nil {
		return nil, err
	}
	return o.Labels.subject(g, onced.MaxLabels)
}

// loggerOf returns log or, if it is nil, the logger of the keeper.
func loggerOf(keeper onced.Keeper, log *slog.Logger) *slog.Logger {
	if c, ok := keeper.(*Client); ok {
		return cmp.Or(log, c.cluster.Logger)
	}
	return cmp.Or(log, slog.New(slog.DiscardHandler))
}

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

// deadlineContext reads the clock whenever it is asked whether it has ended. When a frozen process wakes, a step can run
// before the timer of an ordinary context does, and would send its charge long after the timeout.
type deadlineContext struct {
	context.Context
	end    time.Time               // by the wall clock, because the monotonic one can stop while a machine is suspended
	cancel context.CancelCauseFunc // ends Context
}

// Done implements context.Context.
func (c deadlineContext) Done() <-chan struct{} {
	if !time.Now().Before(c.end) {
		c.cancel(context.DeadlineExceeded)
	}
	return c.Context.Done()
}

// Err implements context.Context.
func (c deadlineContext) Err() error {
	c.Done()
	if err := c.Context.Err(); err == nil || context.Cause(c.Context) != context.DeadlineExceeded {
		return err
	}
	return context.DeadlineExceeded
}

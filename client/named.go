package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client/internal/manual"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/wire"
)

// This file registers and calls named operations (spec §3.20), takes them over in the background, and runs their
// attempts. namedstep.go runs their steps.

const (
	defaultNamedLease = 10 * time.Second
	defaultNamedWait  = 10 * time.Second
)

// OperationOptions configures RegisterOperation. Only Timeout is required. The fields without a comment are as in OnceOptions.
type OperationOptions[In, Out any] struct {
	// Timeout limits each step, not their sum. An attempt is given up if no step starts or ends for this long.
	Timeout time.Duration
	// Lease is how long a crash goes unnoticed. 0 means 10 seconds.
	Lease time.Duration
	// Wait is how long a duplicate waits for the result, or a guarded call for its turn. 0 means 10 seconds.
	Wait time.Duration
	// NoResumes keeps this process from resuming calls in the background. A retry still continues its own call. Set it in
	// a script, and on a platform that freezes the process between requests. Another process must then take the resumes.
	NoResumes bool
	// Resumes declares that this process stays awake between requests. It resumes calls anyway, but on a serverless
	// platform such as Lambda or Cloud Run, RegisterOperation fails unless Resumes or NoResumes is set.
	Resumes bool

	Scope                string
	Retention, Tombstone time.Duration

	// Pays pays each order once. Mark the step that pays with StepOptions.Pays.
	Pays                OperationPays[In]
	Labels              func(In) Labels
	OncePer, OneAtATime onced.Guard
	Declined            func(Out) bool

	OnUnknown func(UnknownOutcome)
	// Logger defaults to that of the Client, or else to slog.Default, because a resume has no caller that gets its error.
	Logger *slog.Logger
}

// OperationPays is like Pays, for a named operation.
type OperationPays[In any] struct {
	Order func(In) []string
	// Lookup is asked before the first attempt, and again before a resume pays. Only AccountOf(ctx) is known in both cases.
	Lookup func(ctx context.Context, order []string) (onced.OrderStatus, error)
	Proof  bool
	Name   string
	// Within is how long after the call a resume may still pay. 0 means 1 hour.
	Within time.Duration
}

func (p OperationPays[In]) of(order []string) Payment {
	return Payment{Order: order, Lookup: p.Lookup, Proof: p.Proof, Name: p.Name}
}

// Operation is a named operation. It is safe for concurrent use.
type Operation[In, Out any] struct {
	keeper   onced.Keeper
	name     string
	fn       func(context.Context, In) (Out, error)
	options  OperationOptions[In, Out]
	unmarked sync.Once          // logs that no step has Pays
	active   running            // the work that Close waits for
	stop     context.CancelFunc // ends the registration
}

// RegisterOperation gives a function a name, such as "shop/checkout". Each call is stored with its input, and any process
// with the same name and scope finishes it after a crash, an error, or a timeout. fn then runs again, so all its effects must
// be in a [Step], and it must call the steps that earlier attempts have begun. It gets the account from [AccountOf], and
// the key and the attempt from [ReservationOf]. A resume has none of the other values of the caller's context.
//
// A process passes a call on to other processes if its fn skips such a step, or if the stored JSON of the input or of a
// step's result does not fit its types. That includes an input with a field that In lacks. If no process can continue the
// call within 30 minutes, it waits for a person.
//
// Call it at startup. The process takes no further resumes when ctx ends, or when the Operation or the Client is closed.
// Until then, it cannot register the same name and scope again.
func RegisterOperation[In, Out any](ctx context.Context, keeper onced.Keeper, name string, fn func(context.Context, In) (Out, error), options OperationOptions[In, Out]) (*Operation[In, Out], error) {
	options.Lease = cmp.Or(options.Lease, defaultNamedLease)
	options.Wait = cmp.Or(options.Wait, defaultNamedWait)
	options.Logger = orDefaultLog(loggerOf(keeper, options.Logger)).With("operation", name)
	o := &Operation[In, Out]{keeper: keeper, name: name, fn: fn, options: options}
	ctx, o.stop = context.WithCancel(ctx)
	err := o.check()
	if err == nil {
		err = o.startResumes(ctx)
	}
	if err != nil { // It is not a Problem, because no request can correct it.
		o.stop()
		return nil, fmt.Errorf("client: RegisterOperation: %s", onced.AsProblem(err).Detail)
	}
	return o, nil
}

// Close stops taking resumes, and waits until no call or resume of the operation is running in this process. That includes
// the calls whose caller has left. If ctx ends first, Close returns an error that wraps that of ctx, and interrupts nothing.
// Call still works afterward. [Client.Close] does the same for all operations of a Client.
func (o *Operation[In, Out]) Close(ctx context.Context) error {
	o.stop()
	return o.active.wait(ctx)
}

// check returns an error if every call would fail.
func (o *Operation[In, Out]) check() error {
	options, pays := o.options, o.options.Pays
	g := guards{options.OncePer, options.OneAtATime}
	switch {
	case o.fn == nil:
		return errors.New("the function is nil")
	case options.Timeout < time.Millisecond:
		return fmt.Errorf("a named operation requires Timeout, the longest time that a step can take, such as 30 * time.Second, but got %s", options.Timeout)
	case pays.Order == nil && (pays.of(nil).isSet() || pays.Within != 0):
		return errors.New("the option Pays requires Order, which returns the order of an input")
	case g.exist() && options.Labels == nil:
		return errors.New("a guard requires the option Labels")
	}
	sample := OnceOptions[Out]{Account: "a", Labels: Labels{}, OncePer: g.oncePer, OneAtATime: g.oneAtATime}
	for _, guard := range []onced.Guard{g.oncePer, g.oneAtATime} {
		sample.Labels[cmp.Or(guard.Label, "label")] = "1"
	}
	if pays.Order != nil {
		sample.Pays = pays.of([]string{"1"})
	}
	t, err := o.newTask("key", onced.Call{Account: sample.Account, Input: "{}"}, sample)
	if err != nil {
		return err
	}
	if t.Request.Wait = options.Wait; pays.Order != nil {
		t.Request.Pays.Within = pays.Within
	}
	return t.Request.WithDefaults().Validate()
}

// newTask returns the task of a call or a resume. once has the options that differ between them.
func (o *Operation[In, Out]) newTask(key string, call onced.Call, once OnceOptions[Out]) (*task, error) {
	options := o.options
	once.Steps, once.Scope, once.Logger = true, options.Scope, options.Logger
	once.Timeout, once.Lease, once.Retention, once.Tombstone = options.Timeout, options.Lease, options.Retention, options.Tombstone
	t, err := once.newTask(o.keeper, key)
	if err != nil {
		return nil, err
	}
	call.Name, t.active = o.name, &o.active
	t.Request.Fingerprint, t.Request.Operation = "", &call
	t.Log = t.Log.With("tenant", t.Request.Tenant, "key_digest", t.Request.Digest())
	t.notifier = &notifier{o.keeper, options.OnUnknown, t.Log, once.Account, t.Request.ID}
	return t, nil
}

// Call runs the operation once for each account and key, and returns its result, as [Once] does. Another input for the same
// key is a conflict. The function gets a copy of the input that is decoded from at most onced.MaxInput bytes of JSON. Call
// refuses an input that would lose a value in this way, such as that of an unexported field without the tag `json:"-"`.
//
// If the function fails before any attempt has begun a step, Call returns its error, and the key is unused again. A panic counts
// as an error. After any other failure of an attempt, the error is onced.CodePending, and wraps the cause. The operation is then
// resumed, and a later call gets its result. If the advice is onced.RetryStop, it waits for a person.
//
// The end of ctx does not reach the function. Call then returns onced.CodePending, and the attempt continues.
// In a handler, pass the error to [WriteError]. If its clients use [Send], also set the header Idempotency-Replayed to false,
// which tells them that the route is protected.
func (o *Operation[In, Out]) Call(ctx context.Context, account, key string, input In) (_ Out, err error) {
	defer func() { err = markInner(ctx, err) }()
	defer hold(o.keeper, &o.active)()
	claim(ctx, key)
	var none Out
	t, err := o.newCall(strings.Clone(account), strings.Clone(key), input) // as in Once
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return none, fmt.Errorf("client: calling %q: %w", o.name, err)
	}
	granted, err := t.reserveNamed(ctx)
	noteRefusal(ctx, err)
	switch {
	case err != nil:
		return none, err
	case granted.Replayed:
		return namedResult[Out](granted.Record.Response)
	}
	var result Out
	done, release := make(chan error), hold(o.keeper, &o.active)
	go func() {
		defer release()
		var err error
		result, err = o.attempt(ctx, t, granted, t.Request.Operation.Input)
		select {
		case done <- err:
		case <-ctx.Done():
			t.logRelease(err)
		}
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return none, withCause(onced.PendingProblem(false), ctx.Err())
	}
}

// newCall checks the arguments of Call, and returns its task.
func (o *Operation[In, Out]) newCall(account, key string, input In) (*task, error) {
	switch {
	case strings.TrimSpace(account) == "" || account == "<nil>":
		return nil, onced.Problemf(onced.CodeUnauthenticated, "the request does not belong to an account")
	case key == "":
		return nil, onced.Problemf(onced.CodeKeyRequired, "the request has no idempotency key")
	}
	text, decoded, err := encodeInput(input)
	if err != nil {
		return nil, err
	}
	once := OnceOptions[Out]{Account: account, Wait: o.options.Wait, OncePer: o.options.OncePer, OneAtATime: o.options.OneAtATime}
	once.Pays = o.paymentOf(decoded)
	if o.options.Labels != nil {
		once.Labels = o.options.Labels(decoded)
	}
	return o.newTask(key, onced.Call{Account: account, Input: text}, once)
}

// paymentOf returns the zero Payment without the option Pays.
func (o *Operation[In, Out]) paymentOf(input In) Payment {
	if pays := o.options.Pays; pays.Order != nil {
		return pays.of(slices.Clone(pays.Order(input))) // The function can change its input.
	}
	return Payment{}
}

// reserveNamed is like reserve, but it never releases the key, because a duplicate may have been told that it is pending.
func (t *task) reserveNamed(ctx context.Context) (onced.ReserveResult, error) {
	granted, err := t.Reserve(context.WithValue(ctx, accountKey{}, t.account), t.wait)
	switch code := onced.CodeOf(err); {
	case t.State.Step == protect.Release:
		const reason = "the reservation could not be confirmed in time"
		result, _ := t.record(ctx, protect.Ending{Outcome: Unknown, Reason: reason})
		err = t.unfinished(errors.New(reason), result)
	case code == onced.CodeUnavailable || code == onced.CodeUnauthenticated || code == onced.CodeForbidden:
		// These details are about the nodes and the token of the service, so they are not for its customers.
		if shouldLog(err) {
			t.Log.Error("client: the key of a named operation could not be reserved", "error", err)
		}
		p := onced.Problemf(onced.CodeUnavailable, "The request may or may not be stored. Repeat it with the same key.")
		p.RetryAfter = max(onced.AsProblem(err).RetryAfter, time.Second)
		err = withCause(p, err)
	}
	return granted, err
}

type accountKey struct{}

// AccountOf returns the account of a named operation, given the context of its function, of a step, or of a lookup. It
// returns "" outside of one.
func AccountOf(ctx context.Context) string {
	account, _ := ctx.Value(accountKey{}).(string)
	return account
}

const (
	maxResumes     = 16              // of one named operation that run at the same time
	maxResumePause = 5 * time.Second // between polls that fail
)

// serverlessVariables reveal the platforms that may run a process only during its requests.
var serverlessVariables = []string{"AWS_LAMBDA_FUNCTION_NAME", "VERCEL", "NETLIFY", "K_SERVICE", "FUNCTION_TARGET", "FUNCTIONS_WORKER_RUNTIME"}

// startResumes takes the name of the operation, and resumes its calls until ctx ends or the Client is closed.
func (o *Operation[In, Out]) startResumes(ctx context.Context) error {
	lookups, ok := o.keeper.(onced.Lookups)
	platform := slices.IndexFunc(serverlessVariables, func(name string) bool { return os.Getenv(name) != "" })
	switch {
	case o.options.Resumes && o.options.NoResumes:
		return errors.New("the options have both Resumes and NoResumes; remove one of them")
	case platform >= 0 && !o.options.Resumes && !o.options.NoResumes:
		return fmt.Errorf("this platform (%s) can freeze a process in the middle of a resume, which can then charge twice; "+
			"set NoResumes and also register the operation in a process that stays awake, "+
			"or set Resumes if this process stays awake", serverlessVariables[platform])
	case !ok:
		return fmt.Errorf("a named operation requires a keeper that implements onced.Lookups, such as *client.Client, but got %T", o.keeper)
	case ctx.Err() != nil:
		return fmt.Errorf("nothing would be resumed: %w", ctx.Err())
	}
	slots := make(chan struct{}, maxResumes)
	p := &poller{
		lookupName: lookupName{table: tableOf(o.keeper), name: o.name, scope: o.options.Scope, operations: true},
		pollOnce:   func(ctx context.Context) (time.Duration, error) { return o.resumeDue(ctx, lookups, slots) },
		firstPause: minPollPause, maxPause: maxResumePause, log: o.options.Logger,
	}
	pollers.Lock()
	defer pollers.Unlock()
	if p.inUse() {
		return fmt.Errorf("this process already has an operation named %q in the scope %q; reuse it, or give each function its own name", p.name, p.scope)
	}
	if o.options.NoResumes || manual.Add(o.keeper, manual.Operation{Name: p.name, Scope: p.scope, Lifetime: ctx, Resume: o.resume}) {
		p.firstPause = -1
	}
	p.start(ctx, o.keeper)
	return nil
}

// resumeDue waits for a free slot, and starts resumes in all that are free. slots has an element for each running resume.
func (o *Operation[In, Out]) resumeDue(ctx context.Context, lookups onced.Lookups, slots chan struct{}) (time.Duration, error) {
	defer hold(o.keeper, &o.active)() // An offer can arrive during Close.
	select {
	case slots <- struct{}{}:
		<-slots
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return 0, ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, defaultCallTimeout)
	defer cancel()
	due, err := lookups.Questions(ctx, onced.QuestionsRequest{Name: o.name, Scope: o.options.Scope, Limit: cap(slots) - len(slots), Operations: true})
	for _, q := range due.Questions {
		slots <- struct{}{}
		release := hold(o.keeper, &o.active)
		go func() {
			defer release()
			o.resume(q)
			<-slots
		}()
	}
	return due.PollAfter, err
}

// resume runs the attempt that q offers, unless someone else is faster.
func (o *Operation[In, Out]) resume(q onced.Question) {
	t, err := o.newTask(string(q.Key), onced.Call{Resume: q.Token}, OnceOptions[Out]{Account: q.Account})
	if err != nil {
		o.options.Logger.Error("client: a named operation cannot be resumed", "error", err)
		return
	}
	t.Request.Tenant = q.Tenant // A caller of the HTTP API does not have to derive it from the account.
	granted, err := t.reserveNamed(context.Background())
	switch onced.CodeOf(err) {
	case "":
		_, err = o.attempt(context.Background(), t, granted, q.Input)
		t.logRelease(err)
	case onced.CodeStaleToken, onced.CodePending, onced.CodeUnavailable: // It has another holder, or the cause is logged.
	default:
		t.Log.Warn("client: a resume was refused", "error", err)
	}
}

// logRelease logs the error of an attempt without a caller, if it preceded all steps.
func (t *task) logRelease(err error) {
	if t.ending.Outcome == NotExecuted {
		t.Log.Error("client: a named operation has failed before its first step", "error", err)
	}
}

// This part runs one attempt of a named operation, and decides how it ends.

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

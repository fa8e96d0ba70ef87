package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

// This file registers and calls named operations (spec §3.20). resume.go takes them over in the background, attempt.go runs
// the function, and namedstep.go runs its steps.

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
	return Payment{order, p.Lookup, p.Proof, p.Name}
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

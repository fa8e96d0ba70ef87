package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// StepOptions configures Step.
type StepOptions[T any] struct {
	// Lookup returns the result of the step, or ErrNotFound. It is asked when a later attempt reaches a step whose outcome
	// is unknown, or whose result was not kept. It requires a Timeout of the step or of its operation.
	Lookup func(context.Context, Question) (T, error)
	// OnLapse is onced.Retry for a step that may run twice, such as sending an email.
	OnLapse onced.OnLapse
	// Timeout ends the context of the function. Pass that context to the provider, because a later effect can happen twice.
	// Step still waits for the function. 0 means that of the operation.
	Timeout time.Duration
	// Declined reports whether a result of the function or of Lookup means that the step had no effect. A guard counts an
	// operation as declined only if each of its steps was declined or not executed.
	Declined func(T) bool
	// Pays marks the step that pays the order of a named operation. If a resume must no longer pay, Step fails with
	// onced.CodePaymentCanceled instead. The operation can then undo its work in further steps, and return that error.
	Pays bool
}

// Step runs fn once for each operation, and returns its result. ctx must derive from the context of a handler or of a
// function of Once that has the option Steps. A retry runs the handler again, and its finished steps then return their
// stored results, so all effects of the handler must be in steps. Each step needs its own name, of 1 to 64 printable ASCII
// characters. Steps can run concurrently. options can be nil.
//
// The handler can continue after two kinds of errors: ErrNotExecuted from fn, and any error from a function with
// onced.Retry. Every other error stops the operation: later steps fail, and the handler's response is neither stored nor
// sent. Its client gets a problem instead, and the next retry resumes the operation as soon as the step is settled. If only
// an operator can settle it, the advice is onced.RetryStop.
//
// Return a small value that JSON can keep. If the result is too large or has no JSON, like an *http.Response, Step still
// returns it, and logs a warning. A later attempt then gets the result from Lookup, and fails for as long as that finds
// nothing. Without a Lookup, an operator must supply the result. Only a step with onced.Retry runs again instead.
//
// The function of [RegisterOperation] also takes steps. There, a step cannot contain another one.
func Step[T any](ctx context.Context, name string, fn func(context.Context, Attempt) (T, error), options *StepOptions[T]) (result T, err error) {
	s, _ := ctx.Value(stepsKey{}).(*steps)
	if s == nil {
		return result, fmt.Errorf("client: step %q is not in an operation with steps; set the option Steps, and pass on the operation's context", name)
	}
	defer func() { err = markInnerStep(ctx, err) }()
	if err := s.begin(name); err != nil {
		return result, err
	}
	defer s.running.Done()
	options = cmp.Or(options, &StepOptions[T]{})
	t, err := options.newTask(s, name)
	if err == nil && fn == nil {
		err = errors.New("the function is nil")
	}
	switch {
	case err != nil:
		return result, s.refuse(name, err)
	case s.template.Keeper == nil:
		return fn(ctx, Attempt{Key: string(t.Request.Key), Number: 1})
	case s.named != nil:
		return namedStep(ctx, s.named, t, fn, options)
	}
	return performStep(ctx, s, t, fn, options)
}

// performStep performs a step that s has admitted.
func performStep[T any](ctx context.Context, s *steps, t *task, fn func(context.Context, Attempt) (T, error), options *StepOptions[T]) (result T, err error) {
	name := t.Request.Step.Name
	err = errors.New("the step panicked")
	defer func() { s.stepEnded(name, t, err) }()
	result, err = perform(ctx, t, fn, options.Declined)
	if t.omitted != nil && !t.omitted.IsErased() && options.Lookup != nil {
		return options.recoverResult(ctx, s, t)
	}
	if p, ok := err.(*onced.Problem); ok && !t.failed && p.Code == onced.CodeStepNotExecuted {
		t.failed, t.ending.Outcome, err = true, NotExecuted, fmt.Errorf("client: step %q: %w in an earlier attempt", name, ErrNotExecuted)
	}
	return result, err
}

func (o *StepOptions[T]) newTask(s *steps, name string) (*task, error) {
	of := s.template
	r := onced.ReserveRequest{
		ID:    onced.ID{Tenant: of.Request.Tenant, Scope: onced.StepScope, Key: stored.StepKey(s.seed, name)},
		Step:  &onced.Step{Name: name, Key: of.Request.Key, Scope: of.Request.Scope, Token: s.token},
		Lease: of.Request.Lease, OnLapse: o.OnLapse, Timeout: cmp.Or(o.Timeout, of.Request.Timeout),
	}
	if err := checkRecovery(o.Lookup != nil, false, r.OnLapse, r.Timeout); err != nil {
		return nil, err
	}
	t := &task{Operation: &protect.Operation{Keeper: of.Keeper, Request: r, Timeout: of.Timeout, Log: of.Log}, recordFor: s.recordFor, partOf: s.named, active: s.active}
	if o.Pays {
		if err := s.named.markPayment(t); err != nil {
			return nil, err
		}
	}
	if o.Lookup == nil || of.Keeper == nil {
		return t, nil
	}
	find := finder(o.Lookup, markingDeclines(foundResult[T], o.Declined, of.Log), func(q *Question) { q.Account, q.Scope = s.account, of.Request.Scope })
	var err error
	t.Request.Lookup = &onced.Lookup{ByAccount: true} // The key of a step depends on the tenant.
	t.Answerer, err = newAnswerer(of.Keeper, find, of.Timeout, of.Log)
	return t, err
}

type stepsKey struct{}

// steps is the state of one attempt of an operation with steps. Its methods accept nil, for an operation without steps.
type steps struct {
	template  *protect.Operation // has the settings of the operation, but no state; its Keeper is nil if it is unprotected
	token     onced.Token
	seed      string
	account   string
	recordFor time.Duration
	running   sync.WaitGroup
	earlier   []string      // the steps that earlier attempts have begun
	named     *namedAttempt // nil unless the operation has a name
	active    *running      // likewise; see task

	mu      sync.Mutex
	names   map[string]bool
	started bool  // a step has run, or has run before
	ended   bool  // the handler has returned
	stop    *stop // nil unless the operation is stopped
}

func newSteps(o *protect.Operation, granted onced.ReserveResult, account string, recordFor time.Duration) *steps {
	return &steps{
		template: &protect.Operation{Keeper: o.Keeper, Request: o.Request, Timeout: o.Timeout, Log: o.Log},
		token:    granted.Record.Token, seed: granted.StepSeed, account: account, recordFor: recordFor, names: map[string]bool{},
		earlier: granted.Record.Steps,
	}
}

// withUnprotectedSteps returns the context for a request without a key. Its steps run directly, with keys of their own.
func withUnprotectedSteps(ctx context.Context, o *Options) context.Context {
	template := &protect.Operation{Request: onced.ReserveRequest{Timeout: o.Timeout}, Log: o.Logger}
	return context.WithValue(ctx, stepsKey{}, newSteps(template, onced.ReserveResult{StepSeed: rand.Text()}, "", 0))
}

// begin admits a step. Without an error, the caller must call running.Done.
func (s *steps) begin(name string) error {
	s.mu.Lock()
	var misuse error
	switch {
	case s.ended:
		s.mu.Unlock()
		return fmt.Errorf("client: step %q cannot start, because its operation has ended; wait for all steps in the handler", name)
	case s.stop != nil:
		defer s.mu.Unlock()
		return s.stop.prevents(name)
	case s.names[name]:
		misuse = errors.New("the name is already used in this operation; give each step its own name")
	case len(s.names) == onced.MaxSteps:
		misuse = &onced.Problem{Code: onced.CodeInvalidRequest, Retry: onced.RetryStop,
			Detail: fmt.Sprintf("an operation can have at most %d steps; give each item of a long list its own key", onced.MaxSteps)}
	case onced.CheckStepName(name) != nil:
		misuse = fmt.Errorf("a name must have 1 to %d printable ASCII characters", onced.MaxStepName)
	default:
		s.names[name] = true
	}
	s.running.Add(1)
	s.mu.Unlock()
	if misuse == nil {
		return nil
	}
	defer s.running.Done()
	return s.refuse(name, misuse)
}

// refuse stops the operation because of a mistake in the call of a step, and returns the error.
func (s *steps) refuse(name string, misuse error) error {
	err := fmt.Errorf("client: step %.80q: %w", name, misuse)
	refusal, _ := misuse.(*onced.Problem)
	s.halt(&stop{step: name, err: err, refusal: refusal})
	return err
}

// stepEnded notes the result of a step.
func (s *steps) stepEnded(name string, t *task, err error) {
	s.mu.Lock()
	s.started = s.started || t.held.Token != 0 || err == nil
	s.mu.Unlock()
	if err == nil || t.failed && mayContinue(t.ending.Outcome, t.Request.OnLapse) || t.isCanceled(err) {
		return
	}
	cause := &stop{step: name, err: err, unknown: t.held, omitted: t.omitted != nil, stuck: t.stuck}
	if p, ok := err.(*onced.Problem); ok && !t.failed {
		if cause.refusal = p; p.Code == onced.CodeOutcomeUnknown && p.Record != nil {
			cause.unknown = *p.Record
		}
	}
	s.halt(cause)
}

// mayContinue reports whether an operation can go on after the function of a step has failed.
func mayContinue(outcome Outcome, onLapse onced.OnLapse) bool {
	return outcome == NotExecuted || onLapse == onced.Retry
}

// halt stops the operation. The first cause counts, but any cause can make it wait for an operator.
func (s *steps) halt(cause *stop) {
	s.template.Log.Warn("client: a step has stopped its operation", "step", cause.step, "error", cause.err)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stop = new(*cmp.Or(s.stop, cause)) // Others read the old value without the lock.
	s.stop.stuck = s.stop.stuck || cause.problem().Advice() == onced.RetryStop
	if s.named != nil {
		s.named.endWaiting()
	}
}

// stopped returns why the operation is stopped, or nil.
func (s *steps) stopped() *stop {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stop
}

// end waits for the steps that are running. It returns the ending that counts if the handler has ended with e.
func (s *steps) end(e protect.Ending) protect.Ending {
	if s == nil {
		return e
	}
	s.mu.Lock()
	s.ended = true
	s.mu.Unlock()
	s.running.Wait()
	switch {
	case s.stop != nil:
		return protect.Ending{Outcome: Unknown, Reason: s.stop.reason()}
	case s.started && e.Outcome == NotExecuted:
		return protect.Ending{Outcome: Unknown, Reason: "the operation gave up after a step had started"}
	case e.Outcome == Executed && s.skipped() != "":
		orDefaultLog(s.template.Log).Warn("client: an operation has skipped a step that an earlier attempt began; a renamed step runs again", "step", s.skipped())
	}
	return e
}

// skipped returns the first step of an earlier attempt that this one has not called, or "". The caller must hold mu unless
// the operation has ended.
func (s *steps) skipped() string {
	if i := slices.IndexFunc(s.earlier, func(name string) bool { return !s.names[name] }); i >= 0 {
		return s.earlier[i]
	}
	return ""
}

// stop says why an operation cannot continue.
type stop struct {
	step    string
	err     error          // that Step has returned
	refusal *onced.Problem // the same, if it comes from onced and not from the step's function or a mistake
	unknown onced.Record   // the attempt of a step that may have happened; its Token is 0 if there is none
	omitted bool           // the step is done, but its result was not kept
	stuck   bool           // only an operator can settle this step, or another one that has failed since
}

func (s *stop) reason() string {
	if s.omitted {
		return fmt.Sprintf("step %.80q is done, but its result was not kept", s.step)
	}
	if s.refusal != nil {
		return fmt.Sprintf("step %.80q stopped the operation: %s", s.step, s.refusal.Code)
	}
	return fmt.Sprintf("step %.80q failed", s.step)
}

// prevents returns the error of a later step.
func (s *stop) prevents(name string) error {
	return fmt.Errorf("client: step %q cannot start, because step %q has stopped the operation: %w", name, s.step, s.problem())
}

// isFinal reports whether every later attempt of this process would stop in the same way.
func (s *stop) isFinal() bool {
	p := s.refusal
	return p != nil && p.Advice() == onced.RetryStop && (p.Code == onced.CodeInvalidRequest || p.Code == onced.CodeResponseNotKept)
}

// problem returns what the client of the operation gets. It must not say that the operation is done, or that the client
// should correct its request, because other steps may have happened.
func (s *stop) problem() *onced.Problem {
	p := &onced.Problem{Code: onced.CodeOutcomeUnknown}
	if s.stuck {
		p.AdviseUnknown(0, 0)
		return p
	}
	p.AdviseUnknown(0, time.Second)
	if s.refusal == nil {
		return p
	}
	switch s.refusal.Code {
	case onced.CodeRequestInProgress, onced.CodeUnavailable:
		p.Code, p.Detail = s.refusal.Code, "This operation has not finished. Repeat the request with the same key to resume it."
	case onced.CodeOutcomeUnknown, onced.CodeResponseNotKept, onced.CodeInvalidRequest:
		if s.refusal.Advice() == onced.RetryStop {
			p.AdviseUnknown(0, 0)
			return p
		}
	}
	p.RetryAfter = max(p.RetryAfter, s.refusal.RetryAfter)
	return p
}

// forCaller returns the error of a call of Once that is stopped.
func (s *stop) forCaller() error {
	if s.refusal == nil {
		return s.err
	}
	p := s.problem()
	p.Detail = fmt.Sprintf("step %q: %s", s.step, s.refusal.Detail)
	return p
}

// This part handles the steps whose result is not kept, because it is too large or has no JSON.

// recoverResult asks the lookup of the completed step t for its result, and stores nothing.
func (o *StepOptions[T]) recoverResult(ctx context.Context, s *steps, t *task) (none T, err error) {
	name := t.Request.Step.Name
	q := Question{Key: string(t.Request.Key), Account: s.account, Scope: t.Request.Step.Scope}
	limit := min(max(t.Request.Timeout, time.Second), 10*time.Second) // as for a question of the cluster
	if s.named != nil {
		s.named.extend(name, limit)
	}
	found, err := protect.CallWithin(context.WithoutCancel(ctx), limit, func(ctx context.Context) (T, error) { return o.Lookup(ctx, q) })
	response, empty := foundStepResult(found)
	if err = cmp.Or(err, empty); err != nil { // It is only logged, because it can contain private data.
		orDefaultLog(t.Log).Warn("client: the result of a step was not kept, and its lookup has not found it", "step", name, "error", err)
		return none, &onced.Problem{Code: onced.CodeResponseNotKept, Retry: onced.RetrySameKey, Detail: "its result was not kept, and its lookup has not found it"}
	}
	if decoded, err := resultOf[T](response); err == nil {
		return decoded, nil
	}
	return found, nil
}

const maxWarnedSteps = 1024 // The names can contain IDs.

// warnedSteps has the steps for which warnOfResult has logged.
var warnedSteps = struct {
	sync.Mutex
	names map[string]bool
}{names: map[string]bool{}}

// warnOfResult logs once for each operation and step that a replay would fail with cause.
func (s *steps) warnOfResult(step string, cause error) {
	of := s.template.Request
	name := fmt.Sprintln(cmp.Or(of.Operation, &onced.Call{}).Name, of.Route, step)
	warnedSteps.Lock()
	defer warnedSteps.Unlock()
	if !warnedSteps.names[name] && len(warnedSteps.names) < maxWarnedSteps {
		warnedSteps.names[name] = true
		orDefaultLog(s.template.Log).Warn("client: the result of a step cannot be replayed after a crash; return a small value that JSON can keep, such as an ID",
			"step", step, "cause", onced.AsProblem(cause).Detail)
	}
}

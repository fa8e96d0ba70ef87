package client

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client/internal/manual"
)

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
		lookupName: lookupName{tableOf(o.keeper), o.name, o.options.Scope, true},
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

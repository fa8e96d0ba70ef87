package client

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

// This file handles the steps whose result is not kept, because it is too large or has no JSON.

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

package keys

import (
	"cmp"
	"context"
	"encoding/json"
	"strings"
	"unicode/utf8"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
)

// Operator calls read the record first and apply only to the attempt that they have found (spec
// §3.9).

// Resolve implements onced.Keeper.
func (k *Calls) Resolve(ctx context.Context, r onced.ResolveRequest) (onced.Record, error) {
	if err := r.Validate(); err != nil {
		return onced.Record{}, err
	}
	found, err := k.findToChange(ctx, r.ID, r.Token)
	if err != nil {
		return onced.Record{}, err
	}
	r.Token = cmp.Or(r.Token, found.Token)
	switch {
	case found.Token != r.Token || found.ErasedAt != 0: // The table refuses it, or nobody can read the result.
	case r.Resume && found.Unfinished && found.Operation != nil:
		return k.resume(ctx, found, fsm.ResolveCommand(r))
	case r.Response != nil && isFunction(found):
		if r.Response, err = readableResult(*r.Response); err != nil {
			return onced.Record{}, err
		}
	}
	return k.decide(ctx, r.ID, r.Token, fsm.ResolveCommand(r))
}

// findToChange returns the record of a key. If the caller has sent a token, a missing record is no error,
// because an earlier copy of the call may have released it.
func (k *Calls) findToChange(ctx context.Context, id onced.ID, token onced.Token) (onced.Record, error) {
	found, err := k.Get(ctx, onced.GetRequest{ID: id})
	if token != 0 && onced.CodeOf(err) == onced.CodeKeyNotFound {
		return found, nil
	}
	return found, err
}

// isFunction reports whether a record belongs to a named operation, a step, or a call of once. The clients compute the
// same kind of fingerprint for once as for a middleware, which also sends its request.
func isFunction(r onced.Record) bool {
	isOnce := strings.HasPrefix(r.Fingerprint, "f1:") && r.Request == "" && r.Service == "" && !r.Imported
	return isOnce || strings.HasPrefix(r.Fingerprint, "call1:") || r.Scope == onced.StepScope
}

// readableResult returns a response that all clients take for what it says. They parse its body, and ignore its status.
func readableResult(r onced.Response) (*onced.Response, error) {
	if len(r.Body) == 0 && !r.BodyOmitted { // Python cannot parse an empty body.
		r.Body = []byte("null")
	}
	isJSON := utf8.Valid(r.Body) && json.Valid(r.Body)
	if r.Status/100 == 2 && (isJSON || r.BodyOmitted) {
		return &r, nil
	}
	return nil, onced.Problemf(onced.CodeInvalidRequest, "retries read this response as the result of a function, "+
		`so it needs the status 200 and a body in JSON, such as {"id":"ch_1"} or "a text" with its quotes; `+
		"for a decline, add the header Onced-Outcome: declined; nothing was changed")
}

// resume submits the command that resumes an interrupted named operation, unless that would run nothing.
func (k *Calls) resume(ctx context.Context, op onced.Record, c *command.Command) (onced.Record, error) {
	stopped := op.Operation.Stopped
	if stopped == "" { // It keeps its token until a process takes it, so the table would accept a second resume.
		d, isOwn, err := k.findDecision(op.ID, op.Token, c.Decision)
		if err != nil || isOwn {
			return op, err
		}
		if d != nil {
			return onced.Record{}, decidedProblem(onced.CodeStaleToken, d, op)
		}
	}
	history, err := fsm.HistoryOf(op.ID, k.table.Meta(), k.table.Row)
	if err != nil {
		return onced.Record{}, Unavailable(err)
	}
	for _, step := range history.Steps {
		// An export does not say whether a step has a lookup, so the first resume finds out.
		mayHaveLookup := step.Record.Imported && stopped != onced.StoppedByStep
		if step.Record.State == onced.StateUnknown && step.Record.Lookup == nil && !mayHaveLookup {
			return onced.Record{}, onced.Problemf(onced.CodeOutcomeUnknown,
				"the outcome of the step %q is unknown, so a resume would run nothing; settle the step first", step.Name)
		}
	}
	return k.decide(ctx, op.ID, op.Token, c)
}

// Forget implements onced.Keeper.
func (k *Calls) Forget(ctx context.Context, r onced.ForgetRequest) error {
	if err := r.Validate(); err != nil {
		return err
	}
	token, err := k.tokenToChange(ctx, r.ID)
	if err != nil {
		return err
	}
	result, err := k.submit(ctx, fsm.ForgetCommand(r, token), propose.CallerOwner)
	switch {
	case err != nil:
		return err
	case result.Outcome == fsm.OutcomeKeyNotFound:
		return nil // the record was deleted after Get, possibly by an earlier attempt of this call
	}
	_, err = fsm.RecordResult(r.ID, result)
	return err
}

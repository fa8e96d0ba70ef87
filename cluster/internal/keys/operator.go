package keys

import (
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
)

// Operator calls read the record first and apply only to the attempt that they have found (spec
// §3.9).

// Resolve implements onced.Keeper.
func (k *Calls) Resolve(ctx context.Context, r onced.ResolveRequest) (onced.Record, error) {
	if err := r.Validate(); err != nil {
		return onced.Record{}, err
	}
	if r.Token == 0 {
		found, err := k.Get(ctx, onced.GetRequest{ID: r.ID})
		if err != nil {
			return onced.Record{}, err
		}
		r.Token = found.Token
	}
	result, err := k.submit(ctx, fsm.ResolveCommand(r), propose.CallerOwner)
	switch {
	case err != nil:
		return onced.Record{}, err
	case result.Outcome == fsm.OutcomeKeyNotFound && r.Response == nil && !r.Resume:
		return onced.Record{ID: r.ID}, nil // the key was released, possibly by an earlier attempt of this call
	case result.Outcome == fsm.OutcomeAlreadyCompleted && result.Row.IsErased():
		p := fsm.ProblemOf(r.ID, result)
		p.Detail += "; its result was erased"
		return onced.Record{}, p
	}
	return fsm.RecordResult(r.ID, result)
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

package keys

import (
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

var _ onced.Guards = (*Calls)(nil)

// Allow implements onced.Guards.
func (k *Calls) Allow(ctx context.Context, r onced.AllowRequest) (onced.Record, error) {
	if err := r.Validate(); err != nil {
		return onced.Record{}, err
	}
	if r.Token == 0 {
		var err error
		if r.Token, err = k.tokenToChange(ctx, r.ID); err != nil {
			return onced.Record{}, err
		}
	}
	return k.decide(ctx, r.ID, r.Token, fsm.AllowCommand(r))
}

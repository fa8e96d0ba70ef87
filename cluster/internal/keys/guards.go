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
		found, err := k.Get(ctx, onced.GetRequest{ID: r.ID})
		if err != nil {
			return onced.Record{}, err
		}
		r.Token = found.Token
	}
	return k.submitForRecord(ctx, r.ID, fsm.AllowCommand(r))
}

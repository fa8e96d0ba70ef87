package keys

import (
	"cmp"
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
)

var _ admin.Checker = (*Calls)(nil)

// Check implements admin.Checker.
func (k *Calls) Check(ctx context.Context, r admin.CheckRequest) (onced.Record, error) {
	if err := r.Validate(); err != nil {
		return onced.Record{}, err
	}
	found, err := k.findToChange(ctx, r.ID, r.Token) // It also brings the feature level up to date.
	if err != nil {
		return onced.Record{}, err
	}
	if k.table.Meta().FeatureLevel() < fsm.UnconfirmedLevel {
		return onced.Record{}, errNoChecks
	}
	r.Token = cmp.Or(r.Token, found.Token)
	return k.decide(ctx, r.ID, r.Token, fsm.CheckCommand(r))
}

var errNoChecks = onced.Problemf(onced.CodeInvalidRequest,
	"checked orders need feature level %d; start and upgrade all nodes first", fsm.UnconfirmedLevel)

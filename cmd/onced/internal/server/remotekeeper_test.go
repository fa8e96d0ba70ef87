package server

import (
	"context"
	"testing"

	"github.com/onced/onced"
)

// repeatedReserve is a cluster in which each reserve repeats an earlier one.
type repeatedReserve struct{ onced.Keeper }

func (repeatedReserve) Reserve(context.Context, onced.ReserveRequest) (onced.ReserveResult, error) {
	return onced.ReserveResult{Repeated: true}, nil
}

// TestRemoteKeeperReportsRepeats checks that the gateway learns whether a reserve was repeated. Package protect does
// not run an operation if a repeated reserve has revived its reservation.
func TestRemoteKeeperReportsRepeats(t *testing.T) {
	k := &remoteKeeper{Keeper: repeatedReserve{}}
	if got, err := k.Reserve(t.Context(), onced.ReserveRequest{}); err != nil || !got.Repeated {
		t.Fatalf("%+v, %v", got, err)
	}
}

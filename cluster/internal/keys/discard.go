package keys

import (
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
)

// Discard deletes a completed record that onced has written for itself. Unlike Forget, it adds no decision to the history.
// It does nothing if the record is gone or has another token.
func (k *Calls) Discard(ctx context.Context, id onced.ID, token onced.Token) error {
	forget := fsm.ForgetCommand(onced.ForgetRequest{ID: id}, token)
	forget.Decision = nil
	_, err := k.submit(ctx, forget, propose.CallerOwner)
	return err
}

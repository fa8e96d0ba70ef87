package fsmtest

import (
	"context"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/stored"
)

// EraseAll erases every record that is not internal.
func (k *Keeper) EraseAll(ctx context.Context) error {
	var e fsm.Erasure
	k.mu.Lock()
	for _, id := range k.table.IDs() {
		if id.Scope != stored.InternalScope && id.Scope != fsm.GuardScope {
			e.AddRecord(id)
		}
	}
	k.mu.Unlock()
	_, _, err := k.apply(ctx, e.Command("", ""))
	return err
}

package fsmtest

import (
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/routetable"
	"github.com/onced/onced/internal/routelist"
)

// Routes returns the routes in the Keeper's table.
func (k *Keeper) Routes() routelist.RouteTable {
	submit := func(ctx context.Context, c *command.Command) (fsm.Result, error) {
		result, _, err := k.apply(ctx, c)
		return result, err
	}
	return routetable.Table{Submit: submit, Scan: k.scan, Read: func(ctx context.Context) (fsm.Meta, error) {
		_, err := submit(ctx, &command.Command{Kind: &command.Command_Tick{Tick: &command.Tick{}}})
		k.mu.Lock()
		defer k.mu.Unlock()
		return k.table.Meta(), err
	}}
}

func (k *Keeper) scan(openOnly bool, visit func(onced.ID, *fsm.Row) bool) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	for id, row := range k.table.rows {
		if (!openOnly || row.IsOpen()) && !visit(id, row) {
			break
		}
	}
	return nil
}

// Save copies the table. The function that it returns restores the copy, as onced restore does.
func (k *Keeper) Save() (restore func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	backup := k.table.Clone()
	return func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		meta := backup.Meta().WithGap(routelist.GapRestore)
		meta.LastToken, meta.APITokens = k.table.Meta().LastToken, meta.APITokens.Suspended()
		k.table = backup.Clone()
		k.table.PutMeta(meta)
	}
}

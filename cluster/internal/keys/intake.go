package keys

import (
	"context"

	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/redistable"
)

// This file turns new keys away (spec §3.8). It judges by this node's table, which can lag. Then a key is refused whose
// caller has not received a reservation yet, and that is as safe as any other failed reserve.

// admit is like Node.Submit, but can refuse a new key. A refusal does not build the command.
func (k *Calls) admit(
	ctx context.Context, build func() *command.Command, source propose.OwnerSource, isNew bool,
) (result fsm.Result, unknown bool, err error) {
	if !isNew {
		return k.node.Submit(ctx, build(), source)
	}
	if err := k.node.CheckIntake(); err != nil {
		return result, false, err
	}
	switch {
	case !k.gate.Refuses():
		entered := k.gate.Enter()
		defer func() { k.gate.Leave(entered, err == nil) }()
	case k.line.Admits(ctx):
		defer k.line.Leave()
	default:
		k.overloaded.Add(1)
		return result, false, intake.Overloaded()
	}
	return k.node.Submit(ctx, build(), source)
}

// newLocks returns the keys without a value that the writes would lock. It leaves an unreadable table to the writes.
func (k *Calls) newLocks(r redistable.WriteValuesRequest) (keys []string) {
	for _, w := range r.Writes {
		if !intake.Locks(w) {
			continue
		}
		read, err := k.table.ReadValues(redistable.ReadValuesRequest{Tenant: r.Tenant, Scope: r.Scope, Keys: []string{w.Key}, NoData: true})
		if err == nil && read.Values[0] == nil {
			keys = append(keys, w.Key)
		}
	}
	return keys
}

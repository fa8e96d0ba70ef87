package keys

import (
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/intake"
)

// This file turns new keys away (spec §3.8). It judges by this node's table, which can lag. Then a key is refused whose
// caller has not received a reservation yet, and that is as safe as any other failed reserve.

// checkIntake returns an error if a new key must be refused now.
func (k *Calls) checkIntake() error {
	if err := k.node.CheckIntake(); err != nil {
		return err
	}
	if k.gate.Refuses() {
		k.overloaded.Add(1)
		return intake.Overloaded()
	}
	return nil
}

// submitNew is like Node.Submit, and measures how long the new key waits.
func (k *Calls) submitNew(
	ctx context.Context, c *command.Command, source propose.OwnerSource,
) (result fsm.Result, unknown bool, err error) {
	entered := k.gate.Enter()
	result, unknown, err = k.node.Submit(ctx, c, source)
	k.gate.Leave(entered, err == nil)
	return result, unknown, err
}

// newLocks returns the keys without a value that the writes would lock. It leaves an unreadable table to the writes.
func (k *Calls) newLocks(r onced.WriteValuesRequest) (keys []string) {
	for _, w := range r.Writes {
		if !intake.Locks(w) {
			continue
		}
		read, err := k.table.ReadValues(onced.ReadValuesRequest{Tenant: r.Tenant, Scope: r.Scope, Keys: []string{w.Key}, NoData: true})
		if err == nil && read.Values[0] == nil {
			keys = append(keys, w.Key)
		}
	}
	return keys
}

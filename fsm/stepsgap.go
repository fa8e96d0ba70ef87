package fsm

import (
	"cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/stored"
)

// This file protects the steps without a lookup during a gap (spec §3.14).

// holdLostStep makes an unused step unknown if its operation is known to have run before a gap. It returns the new row, or
// nil.
func (x executor) holdLostStep(id onced.ID, c *command.Reserve, step *Row, opID onced.ID, op *Row) (*Row, error) {
	ran, err := x.ranBeforeGap(opID, op)
	if !ran {
		return nil, err
	}
	old, err := x.Row(id)
	if err != nil || old.remembers(x.now) && old.Extra.ClearedAt >= cmp.Or(x.missedUntil, x.Meta().gapSince()) {
		return nil, err
	}
	next := newRow(c, x.now)
	next.inherit(old, x.now)
	next.joinOperation(step)
	next.Phase, next.Attempt, next.UnknownReason = PhaseUnknown, next.Attempt+1, stored.LostStep
	next.LeaseUntil, next.ReportedUnknownAt = x.now, x.now
	if next.Token, err = x.nextToken(); err != nil {
		return nil, err
	}
	return &next, x.put(id, old, &next)
}

// gapSince returns when the cluster's latest gap began, or 0. From NamedLevel, that includes one that has ended.
func (m Meta) gapSince() int64 {
	if m.Routes == nil {
		return 0
	}
	return int64(m.Routes.Gap.Since)
}

// missedUntil returns the time until which a named operation may have run steps that have no record, or 0. For its steps,
// that gap never ends.
func (m Meta) missedUntil(op *Row) int64 {
	switch n := op.named(); {
	case n != nil && op.Imported:
		return n.Since
	case n != nil && op.CreatedAt < m.gapSince():
		return m.gapSince()
	}
	return 0
}

// ranBeforeGap reports whether an operation began before the cluster's gap, or a lookup has found one of its steps from
// that time.
func (x executor) ranBeforeGap(id onced.ID, op *Row) (bool, error) {
	routes := x.Meta().Routes
	switch {
	case x.Meta().missedUntil(op) != 0:
		return true, nil
	case routes == nil || routes.Gap.Cause == "":
		return false, nil
	case op.CreatedAt < int64(routes.Gap.Since):
		return true, nil
	case op.CreatedAt >= int64(routes.Gap.Since+attemptTime(op.Timeout, op.ProbeAfter))+op.Retention:
		return false, nil
	}
	for _, s := range op.Extra.Steps {
		if row, err := x.Row(op.stepID(id, s.Name)); err != nil || row != nil && row.Settled() && row.GapQuietAt != 0 {
			return err == nil, err
		}
	}
	return false, nil
}

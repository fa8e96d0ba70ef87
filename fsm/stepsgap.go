package fsm

import (
	"cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// This file protects the steps without a lookup during a gap (spec §3.14).

// holdLostStep marks an unused step as unknown if its operation is known to have run before a gap. It skips a step with a
// lookup or the policy Retry.
func (x executor) holdLostStep(r *request) (held bool, _ error) {
	if r.Lookup != nil || r.Retry {
		return false, nil
	}
	ran, err := x.ranBeforeGap(r.parent.id, r.parent.row)
	if !ran || r.row.remembers(x.now) && r.row.Extra.ClearedAt >= cmp.Or(x.Meta().missedUntil(r.parent.row), x.Meta().gapSince()) {
		return false, err
	}
	next := newRow(r, x.now)
	r.parent.adopt(&next, r.Step)
	next.Phase, next.Attempt, next.UnknownReason = PhaseUnknown, next.Attempt+1, stored.LostStep
	next.LeaseUntil, next.ReportedUnknownAt = x.now, x.now
	if next.Token, err = x.nextToken(); err != nil {
		return false, err
	}
	return true, x.replace(r, &next)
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
func (x reader) ranBeforeGap(id onced.ID, op *Row) (bool, error) {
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

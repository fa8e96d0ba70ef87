package fsm

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/stored"
)

// This file imports an export over an earlier state of the same history, as a restore leaves it (spec §3.12). It needs NamedLevel.

// isRestored reports whether a row was last reserved, renewed, or completed before the latest gap. The cluster may then have
// missed what became of it.
func (x reader) isRestored(r *Row) bool {
	heard := max(r.CreatedAt, r.CompletedAt, r.extra().StartedAt, r.LeaseUntil-r.Lease)
	if n := r.named(); n != nil {
		heard = max(heard, n.Since)
	}
	return heard < x.Meta().gapSince()
}

// isSameRequest reports whether the fingerprints of two rows allow them to belong to the same request, even if one is erased.
func isSameRequest(id onced.ID, a, b *Row) bool {
	return a.AnyFingerprint || b.AnyFingerprint || a.Fingerprint == b.Fingerprint ||
		(a.IsErased() || b.IsErased()) && stored.ErasedFingerprint(id, a.Fingerprint) == stored.ErasedFingerprint(id, b.Fingerprint)
}

// shareErasure erases both the table's row and the new row of an item if one is erased, and both belong to the same request. It
// returns the table's row. old can be nil.
func (x executor) shareErasure(id onced.ID, old, row *Row) (*Row, error) {
	switch {
	case old.StateAt(x.now) == onced.StateAbsent || old.IsErased() == row.IsErased() || !isSameRequest(id, old, row):
		return old, nil
	case old.IsErased() && old.Extra.ErasedAt < row.CreatedAt: // The key has been used again.
		return old, nil
	case old.IsErased():
		if e := row.edit(); row.hasSteps() {
			e.StepSeed = row.stepSeed(id)
		}
		row.Extra.ErasedAt = old.Extra.ErasedAt
		return old, nil
	case row.StateAt(x.now) == onced.StateAbsent && old.CreatedAt > row.CreatedAt: // The key has been used again.
		return old, nil
	}
	if err := x.eraseImported(id, old); err != nil {
		return nil, err
	}
	return x.Row(id)
}

// eraseImported erases a row, which can be nil, with its steps.
func (x executor) eraseImported(id onced.ID, row *Row) error {
	if row == nil || row.IsErased() {
		return nil
	}
	x.requestPurge()
	return x.eraseRecord(id, &command.Erase{})
}

// supersedes reports whether the row of an exported item is a later state of the key than old.
func (x reader) supersedes(id onced.ID, old, row *Row) bool {
	switch {
	case old.isMissingStep():
		return !row.isMissingStep()
	case !x.isRestored(old):
		return false
	case row.CreatedAt != old.CreatedAt: // The key became unused, and was reserved again.
		return row.CreatedAt > old.CreatedAt && !(old.Settled() && dropsGuard(id, old, row))
	case !isSameRequest(id, old, row) || row.Attempt < old.Attempt:
		return false
	case old.Settled() && old.extra().Standing.OrderPaid: // See storeLateResponse.
		return row.Settled() && row.CompletedAt > old.CompletedAt
	case old.Settled(): // See reopenWithoutResult.
		return old.extra().Step != nil && row.Attempt > old.Attempt
	case row.Settled():
		return true
	case old.isAheadOf(row):
		return false
	case row.hasSteps() && row.named() == nil && row.subject().IsGuarded() && !old.Imported: // See isIdle and paymentToCheck.
		return true
	}
	return row.Attempt > old.Attempt || row.isAheadOf(old) || !row.IsErased() && row.Checkpoint != nil && string(row.Checkpoint) != string(old.Checkpoint)
}

// dropsGuard reports whether old blocks an order that row lacks. The item can be from an unrelated cluster, so that is a conflict.
func dropsGuard(id onced.ID, old, row *Row) bool {
	kept := GuardIDs(id.Tenant, row.subject())
	return slices.ContainsFunc(old.GuardIDs(id), func(guard onced.ID) bool { return !slices.Contains(kept, guard) })
}

// replaceRow stores a row that supersedes old. It deletes the restored steps that the source no longer has.
func (x executor) replaceRow(id onced.ID, old, row *Row, item *command.Item) (err error) {
	isSameRecord := row.CreatedAt == old.CreatedAt
	if row.Token = old.Token; !isSameRecord { // The holder of old must not complete another request.
		if row.Token, err = x.nextToken(); err != nil {
			return err
		}
	}
	row.keepSteps(old)
	for _, s := range old.extra().Steps {
		stepID := old.stepID(id, s.Name)
		step, err := x.Row(stepID)
		isGone := !isSameRecord || item.Operation != nil && !slices.Contains(item.Operation.Required, s.Name)
		if err == nil && isGone && step != nil && !step.Imported && x.isRestored(step) {
			err = x.put(stepID, step, nil)
		}
		if err != nil {
			return err
		}
	}
	return x.put(id, old, row)
}

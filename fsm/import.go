package fsm

import (
	"cmp"
	"fmt"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
)

// ImportLevel is the feature level that imports need. Only an import sets Row.Imported, Row.AnyFingerprint, and
// Value.Imported, so they have no effect on a cluster of a lower level.
const ImportLevel = 3

// importItems implements spec §5.16. It returns one onced.ImportOutcome for each item.
func (x executor) importItems(c *command.Import) ([]byte, error) {
	outcomes := make([]byte, len(c.Items))
	for i, item := range c.Items {
		store := x.importRow
		if item.IsValue {
			store = x.importValue
		}
		outcome, err := store(recordID(item.Id), item, c.MaxKeys)
		if err != nil {
			return nil, fmt.Errorf("importing item %d: %w", i, err)
		}
		outcomes[i] = byte(outcome)
	}
	return outcomes, nil
}

func (x executor) importRow(id onced.ID, item *command.Item, maxKeys int64) (onced.ImportOutcome, error) {
	old, err := x.Row(id)
	if err != nil {
		return 0, err
	}
	row := importedRow(item, x.now)
	switch {
	case row.StateAt(x.now) == onced.StateAbsent:
		return onced.ImportExpired, nil
	case old.StateAt(x.now) != onced.StateAbsent:
		return x.mergeRow(id, old, row)
	}
	counts, err := x.Counts(id.Tenant)
	if err != nil {
		return 0, err
	}
	if old == nil && maxKeys > 0 && counts.Keys >= maxKeys {
		return onced.ImportOverQuota, nil
	}
	if row.Token, err = x.nextToken(); err != nil {
		return 0, err
	}
	return onced.ImportAdded, x.put(id, old, row)
}

// importedRow returns the row for an item, without a token.
func importedRow(item *command.Item, now int64) *Row {
	row := &Row{
		Imported: true, AnyFingerprint: item.AnyFingerprint, Fingerprint: string(item.Fingerprint),
		Attempt: max(item.Attempt, 1), Route: item.Route, Request: item.Request,
		CreatedAt: cmp.Or(item.CreatedAtMs, now), Retention: item.RetentionMs, Tombstone: item.TombstoneMs,
	}
	if item.Unknown {
		row.Phase, row.LeaseUntil, row.ReportedUnknownAt = PhaseUnknown, now, now
		row.UnknownReason, row.Checkpoint = item.UnknownReason, item.Checkpoint
		return row
	}
	row.Phase, row.LeaseUntil, row.CompletedAt = PhaseTombstone, row.CreatedAt, cmp.Or(item.CompletedAtMs, row.CreatedAt)
	row.Retention = cmp.Or(item.ExpiresAtMs, now+item.RetentionMs) - row.CompletedAt
	if item.Response != nil {
		row.Phase, row.Response = PhaseCompleted, appendResponse(nil, item.Response)
	}
	return row
}

// mergeRow imports a row for a key that is in use. It never replaces a response, because nodes replay it without the log.
func (x executor) mergeRow(id onced.ID, old, row *Row) (onced.ImportOutcome, error) {
	bothCompleted := old.Phase == PhaseCompleted && row.Phase == PhaseCompleted
	switch {
	case !old.AnyFingerprint && !row.AnyFingerprint && old.Fingerprint != row.Fingerprint,
		old.Imported && old.Request != row.Request, // The source has used the key for two operations.
		bothCompleted && string(old.Response) != string(row.Response),
		!old.Imported && old.Settled() != row.Settled():
		return onced.ImportConflict, nil
	case !old.Imported || !row.Settled():
		return onced.ImportPresent, nil
	case !old.Settled(): // The operation has ended since the earlier import.
		row.Token = old.Token
		if !old.AnyFingerprint {
			row.Fingerprint, row.AnyFingerprint = old.Fingerprint, false
		}
		return onced.ImportUpdated, x.put(id, old, row)
	case row.ExpiresAt() > old.ExpiresAt():
		next := *old
		next.Retention = row.ExpiresAt() - old.CompletedAt
		return onced.ImportPresent, x.put(id, old, &next)
	}
	return onced.ImportPresent, nil
}

// adoptFingerprint gives an imported record the fingerprint of its first retry.
func (x executor) adoptFingerprint(id onced.ID, row *Row, c *command.Reserve) (*Row, error) {
	next := *row
	next.Fingerprint, next.AnyFingerprint = string(c.Fingerprint), false
	return &next, x.put(id, row, &next)
}

func (x executor) importValue(id onced.ID, item *command.Item, maxKeys int64) (onced.ImportOutcome, error) {
	stored, err := x.Value(id)
	if err != nil {
		return 0, err
	}
	old, v := stored.At(x.now), importedValue(item, x.now)
	same := old != nil && string(old.Data) == string(v.Data)
	outcome := onced.ImportUpdated
	switch {
	case v.At(x.now) == nil:
		return onced.ImportExpired, nil
	case old == nil:
		outcome = onced.ImportAdded
	case !old.Imported && !same:
		return onced.ImportConflict, nil
	case !old.Imported, item.Unknown && old.Lease == 0 && !same: // A marker never replaces a result.
		return onced.ImportPresent, nil
	case same:
		outcome, v.WrittenAt = onced.ImportPresent, old.WrittenAt
		if old.ExpiresAt == 0 || v.ExpiresAt != 0 && v.ExpiresAt < old.ExpiresAt {
			v.ExpiresAt = old.ExpiresAt
		}
	}
	_, overQuota, err := x.putValue(id, stored, v, maxKeys)
	if overQuota {
		outcome = onced.ImportOverQuota
	}
	return outcome, err
}

func importedValue(item *command.Item, now int64) *Value {
	v := &Value{Imported: true, Data: item.Value, WrittenAt: cmp.Or(item.CreatedAtMs, now), ExpiresAt: item.ExpiresAtMs}
	if v.ExpiresAt == 0 && item.RetentionMs != 0 {
		v.ExpiresAt = now + item.RetentionMs
	}
	if item.Unknown {
		v.Lease = 1 // the shortest lease, because the application reports the outcome only to the source
	}
	return v
}

// ImportCommand returns the command for an import.
func ImportCommand(r onced.ImportRequest) *command.Command {
	c := &command.Import{MaxKeys: r.MaxKeys}
	for _, item := range r.Items {
		m := &command.Item{
			Id: idMessage(item.ID), Unknown: item.State == onced.StateUnknown, AnyFingerprint: item.Fingerprint == nil,
			CreatedAtMs: int64(item.CreatedAt), CompletedAtMs: int64(item.CompletedAt), ExpiresAtMs: int64(item.ExpiresAt),
			RetentionMs: item.Retention.Milliseconds(), TombstoneMs: item.Tombstone.Milliseconds(),
			Attempt: item.Attempt, Route: item.Route, Request: item.Request, UnknownReason: item.UnknownReason,
			Checkpoint: item.Checkpoint, Response: responseMessage(item.Response),
		}
		if item.Fingerprint != nil {
			m.Fingerprint = []byte(*item.Fingerprint)
		}
		if item.Value != nil {
			m.IsValue, m.Value = true, []byte(*item.Value)
		} else if item.Retention == 0 {
			m.RetentionMs = onced.DefaultRetention.Milliseconds()
		}
		c.Items = append(c.Items, m)
	}
	return &command.Command{Kind: &command.Command_Import{Import: c}}
}

// ImportResult returns the result of an import.
func ImportResult(r Result) ([]onced.ImportOutcome, error) {
	if r.Outcome != OutcomeDone {
		return nil, ProblemOf(onced.ID{}, r)
	}
	outcomes := make([]onced.ImportOutcome, len(r.Values))
	for i, b := range r.Values {
		outcomes[i] = onced.ImportOutcome(b)
	}
	return outcomes, nil
}

package legacy

import (
	"encoding/binary"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
)

// cancelMemoryMs is how long level 1 remembered an owner whose reservation was released or deleted.
const cancelMemoryMs = 3_600_000

// executor makes the changes that a command made at level 1. It shares no rule with package fsm, whose rules may change.
// They already differ in two ways. At level 1, a release frees the key even if an earlier attempt may have run, and an
// owner that loses its record to another attempt or to time is not canceled.
type executor struct {
	fsm.Tx
	now int64
}

// record is a key and its row in the table.
type record struct {
	id    onced.ID
	row   *fsm.Row // nil if there is none
	state onced.State
}

// isOpen reports whether the record is running or unknown, and has the token.
func (r record) isOpen(token uint64) bool {
	return r.state != onced.StateAbsent && r.row.Token == token && !r.row.Settled()
}

// heldBy reports whether the owner has the reservation.
func (r record) heldBy(owner string) bool {
	return r.state != onced.StateAbsent && r.row.HeldBy(owner)
}

func (x executor) run(c *command.Command) error {
	switch k := c.Kind.(type) {
	case *command.Command_Reserve:
		return change(x, k.Reserve, x.reserve)
	case *command.Command_Complete:
		return change(x, k.Complete, x.complete)
	case *command.Command_Release:
		return change(x, k.Release, x.release)
	case *command.Command_Cancel:
		return change(x, k.Cancel, x.cancel)
	case *command.Command_Renew:
		return change(x, k.Renew, x.renew)
	case *command.Command_Resolve:
		return change(x, k.Resolve, x.resolve)
	case *command.Command_Forget:
		return change(x, k.Forget, x.forget)
	case *command.Command_Expire:
		return x.expire(k.Expire)
	case *command.Command_InitCluster:
		if meta := x.Meta(); meta.ClusterID == "" {
			meta.ClusterID, meta.LastToken = k.InitCluster.ClusterId, max(meta.LastToken, k.InitCluster.FirstToken)
			x.PutMeta(meta)
		}
		return nil
	case *command.Command_Tick, *command.Command_ChecksumMark, *command.Command_ChecksumVerdict:
		return nil
	}
	return fsm.ErrUnknownCommand
}

// change calls run with the record that a command names.
func change[C interface{ GetId() *command.ID }](x executor, c C, run func(record, C) error) error {
	id := onced.ID{Tenant: c.GetId().GetTenant(), Scope: c.GetId().GetScope(), Key: onced.Key(c.GetId().GetKey())}
	row, err := x.Row(id)
	if err != nil {
		return err
	}
	return run(record{id, row, row.StateAt(x.now)}, c)
}

func (x executor) reserve(r record, c *command.Reserve) error {
	switch {
	case r.state == onced.StateAbsent && c.Takeover == 0:
		return x.grant(r, c, fsm.Row{
			Fingerprint: string(c.Fingerprint), Retry: c.Retry, Retention: c.RetentionMs, Tombstone: c.TombstoneMs, CreatedAt: x.now,
		})
	case r.state == onced.StateAbsent || r.row.Settled() || r.row.Fingerprint != string(c.Fingerprint):
		return nil
	case r.heldBy(c.Owner):
		next := *r.row
		next.Lease, next.LeaseUntil = c.LeaseMs, x.now+c.LeaseMs
		return x.put(r, &next)
	case c.Takeover != 0 && c.Takeover != r.row.Token,
		r.state == onced.StateInProgress && !r.row.LeaseExpired(x.now),
		r.state == onced.StateUnknown && c.Takeover == 0:
		return nil
	}
	return x.grant(r, c, *r.row)
}

// grant starts a new attempt, unless the owner is canceled or the tenant has reached its quota.
func (x executor) grant(r record, c *command.Reserve, next fsm.Row) error {
	until, err := x.CanceledUntil(r.id, c.Owner)
	if err != nil || x.now < until {
		return err
	}
	counts, err := x.Counts(r.id.Tenant)
	if err != nil || r.row == nil && c.MaxKeys > 0 && counts.Keys >= c.MaxKeys {
		return err
	}
	meta := x.Meta()
	meta.LastToken++
	x.PutMeta(meta)
	next.Phase, next.Attempt, next.Token, next.Owner = fsm.PhaseRunning, next.Attempt+1, meta.LastToken, c.Owner
	next.Lease, next.LeaseUntil = c.LeaseMs, x.now+c.LeaseMs
	return x.put(r, derive(next, false))
}

func (x executor) complete(r record, c *command.Complete) error {
	switch {
	case !r.isOpen(c.Token):
		return nil
	case c.Response != nil:
		return x.settle(r, c.Response, c.RetentionMs)
	case r.row.ReportedUnknownAt != 0:
		return nil
	}
	next := *r.row
	if next.Retry {
		next.LeaseUntil = min(next.LeaseUntil, x.now)
	} else {
		next.Phase = fsm.PhaseUnknown
	}
	return x.put(r, derive(next, true))
}

// settle completes a record. A retention of 0 keeps the record's.
func (x executor) settle(r record, response *command.Response, retention int64) error {
	next := *r.row
	next.Phase, next.CompletedAt, next.Response, next.Checkpoint = fsm.PhaseCompleted, x.now, encodeResponse(response), nil
	if retention != 0 {
		next.Retention = retention
	}
	return x.put(r, derive(next, false))
}

func (x executor) release(r record, c *command.Release) error {
	if !r.isOpen(c.Token) {
		return nil
	}
	return x.free(r)
}

func (x executor) cancel(r record, c *command.Cancel) error {
	if r.heldBy(c.Owner) {
		return x.free(r)
	}
	return x.cancelOwner(r.id, c.Owner)
}

func (x executor) renew(r record, c *command.Renew) error {
	if !r.isOpen(c.Token) || r.row.ReportedUnknownAt != 0 {
		return nil
	}
	next := *r.row
	if c.LeaseMs != 0 {
		next.Lease = c.LeaseMs
	}
	next.LeaseUntil = x.now + next.Lease
	if c.SetCheckpoint {
		next.Checkpoint = c.Checkpoint
	}
	return x.put(r, &next)
}

func (x executor) resolve(r record, c *command.Resolve) error {
	switch {
	case !r.isOpen(c.ExpectedToken) || r.state == onced.StateInProgress && !c.Force:
		return nil
	case c.Response == nil:
		return x.free(r)
	}
	return x.settle(r, c.Response, 0)
}

func (x executor) forget(r record, c *command.Forget) error {
	switch {
	case r.state == onced.StateAbsent || r.row.Token != c.ExpectedToken:
		return nil
	case r.row.Settled():
		return x.put(r, nil)
	case c.Force:
		return x.free(r)
	}
	return nil
}

func (x executor) expire(c *command.Expire) error {
	items, err := x.Due(x.now, int(c.Limit))
	if err != nil {
		return err
	}
	for _, item := range items {
		if item.Owner != "" {
			x.PutCancel(item.ID, item.Owner, item.At, 0)
			continue
		}
		row, err := x.Row(item.ID)
		if err != nil {
			return err
		}
		if row == nil {
			return fmt.Errorf("expiring: a record that is due does not exist: %w", fsm.ErrCorrupt)
		}
		var next *fsm.Row
		if row.Phase == fsm.PhaseCompleted && x.now < row.ExpiresAt()+row.Tombstone {
			tombstone := *row
			tombstone.Phase, tombstone.Response = fsm.PhaseTombstone, binary.BigEndian.AppendUint64(nil, xxhash.Sum64(row.Response))
			next = &tombstone
		}
		if err := x.put(record{id: item.ID, row: row}, next); err != nil {
			return err
		}
	}
	return nil
}

// free deletes a record and cancels its owner.
func (x executor) free(r record) error {
	if err := x.cancelOwner(r.id, r.row.Owner); err != nil {
		return err
	}
	return x.put(r, nil)
}

func (x executor) cancelOwner(id onced.ID, owner string) error {
	old, err := x.CanceledUntil(id, owner)
	if until := x.now + cancelMemoryMs; err == nil && until > old {
		x.PutCancel(id, owner, old, until)
	}
	return err
}

// put replaces a record's row, and updates the tenant's counts.
func (x executor) put(r record, next *fsm.Row) error {
	counts, err := x.Counts(r.id.Tenant)
	if err != nil {
		return err
	}
	count := func(row *fsm.Row, n int64) {
		if row != nil {
			counts.Keys += n
		}
		if row != nil && !row.Settled() {
			counts.Open += n
		}
	}
	count(r.row, -1)
	count(next, 1)
	x.PutCounts(r.id.Tenant, counts)
	x.PutRow(r.id, r.row, next)
	return nil
}

// encodeResponse returns version 1 of the encoding that fsm.DecodeResponse reads.
func encodeResponse(r *command.Response) []byte {
	b := []byte{1, 0}
	if r.BodyOmitted {
		b[1] = 1
	}
	b = binary.AppendUvarint(b, uint64(uint32(r.Status)))
	b = binary.AppendUvarint(b, uint64(len(r.Headers)))
	add := func(field []byte) { b = append(binary.AppendUvarint(b, uint64(len(field))), field...) }
	for _, h := range r.Headers {
		add(h.Name)
		add(h.Value)
	}
	add(r.Body)
	add([]byte(r.Reference))
	return b
}

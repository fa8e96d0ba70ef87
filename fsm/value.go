package fsm

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/redistable"
)

// Value is a value of the Redis port, as the table stores it. All times and durations are in milliseconds. A Value in
// a table is never modified, only replaced.
type Value struct {
	Data      []byte
	WrittenAt int64 // when Data was set
	ExpiresAt int64 // 0 = never
	Lease     int64 // for a value that marks an operation in progress: how long that can take; otherwise 0
	Imported  bool  // the last write was an import; later imports change only such values
	Erased    bool  // an operator has erased Data; it needs SecretsLevel

	// DueAt is the value's time in the index of due items, or 0. It can be earlier than ExpiresAt, because a write that
	// postpones the expiration does not change the index.
	DueAt int64
}

// At returns v, or nil if it has expired at the given time. v can be nil.
func (v *Value) At(now int64) *Value {
	if v == nil || v.ExpiresAt != 0 && v.ExpiresAt <= now {
		return nil
	}
	return v
}

// MarkerRow returns the row that shows a marker to operators. v must have a lease.
func (v *Value) MarkerRow() *Row {
	return &Row{
		Phase: PhaseRunning, Attempt: 1, Token: uint64(v.WrittenAt), Route: redistable.MarkerRoute,
		Lease: v.Lease, CreatedAt: v.WrittenAt, LeaseUntil: v.WrittenAt + v.Lease,
		UnknownReason: "the application stored no result within its lease",
	}
}

// Session makes the requests of a node's process safe to repeat. Each lane runs one request at a time, and remembers the
// last one until the next one arrives. A late copy of an earlier request has no effect.
type Session struct {
	ExpiresAt int64
	Lanes     []Lane
}

// Lane is a part of a Session.
type Lane struct {
	Sequence uint64 // of the last request
	Results  []byte // of the last request, encoded
}

// Lanes is the maximum number of lanes in a session. Each write stores all of them, which costs less than a row for each
// lane if many of them write at once.
const Lanes = 64

const maxTime = 1<<63 - 1

// sessionLifetime is how long an unused session is remembered, in milliseconds. It is longer than a late request can
// take, like CancelMemoryMs. To save writes, it is extended only after half of it.
const sessionLifetime = CancelMemoryMs

// writeValues returns the encoded results of a request. d is nil unless an operator sent it.
func (x executor) writeValues(c *command.WriteValues, d *command.Decision) ([]byte, Outcome, error) {
	session, err := x.Session(c.Session)
	if err != nil {
		return nil, 0, err
	}
	if session == nil {
		session = &Session{}
	}
	number := int(c.Lane % Lanes)
	for len(session.Lanes) <= number {
		session.Lanes = append(session.Lanes, Lane{})
	}
	switch lane := session.Lanes[number]; {
	case c.Sequence == lane.Sequence:
		return lane.Results, OutcomeDone, nil
	case c.Sequence < lane.Sequence:
		return nil, OutcomeLate, nil
	}
	var results []byte
	for _, w := range c.Writes {
		result, err := x.writeValue(c, w, d)
		if err != nil {
			return nil, 0, err
		}
		results = appendValueResult(results, result)
	}
	session.Lanes[number] = Lane{c.Sequence, results}
	if session.ExpiresAt <= x.now+sessionLifetime/2 {
		session.ExpiresAt = x.now + sessionLifetime
	}
	x.PutSession(c.Session, session, number)
	return results, OutcomeDone, nil
}

func (x executor) writeValue(c *command.WriteValues, w *command.ValueWrite, d *command.Decision) (redistable.ValueResult, error) {
	id := valueID(c, w.Key)
	stored, err := x.Value(id)
	if err != nil {
		return redistable.ValueResult{}, err
	}
	old := stored.At(x.now)
	result := redistable.ValueResult{Existed: old != nil}
	if result.Erased, err = x.needsErased(c, w, old); err != nil || result.Erased {
		return result, err
	}
	if w.ReturnOld && old != nil {
		result.Old = old.Data
	}
	expiresAt := x.expiry(w, old)
	if met, err := x.meetsConditions(c, w, old, expiresAt); err != nil || !met {
		return result, err
	}
	var next *Value
	switch redistable.ValueAction(w.Action) {
	case redistable.SetValue:
		next = &Value{Data: w.Data, WrittenAt: x.now, ExpiresAt: expiresAt, Lease: w.LeaseMs}
	case redistable.SetExpiry:
		if old == nil {
			return result, nil
		}
		changed := *old
		changed.ExpiresAt, changed.Imported = expiresAt, false
		next = &changed
	case redistable.DeleteValue:
	default:
		return result, fmt.Errorf("action %d on a value: %w", w.Action, ErrUnknownCommand)
	}
	result.Applied, result.OverQuota, err = x.putValue(id, stored, next.At(x.now), c.MaxKeys)
	if err == nil && result.Applied && old != nil && d != nil {
		err = x.addDecision(d, old.MarkerRow())
	}
	return result, err
}

// needsErased reports whether a write would return or compare an erased value. old is the current value, or nil.
func (x reader) needsErased(c *command.WriteValues, w *command.ValueWrite, old *Value) (bool, error) {
	if w.ReturnOld && old != nil && old.Erased {
		return true, nil
	}
	if redistable.ValueConditions(w.Conditions)&(redistable.IfEqual|redistable.IfEqualOrAbsent) == 0 {
		return false, nil
	}
	compared, err := x.Value(valueID(c, w.EqualKey))
	return compared.At(x.now) != nil && compared.Erased, err
}

func valueID(c *command.WriteValues, key []byte) onced.ID {
	return onced.ID{Tenant: c.Tenant, Scope: c.Scope, Key: onced.Key(key)}
}

// expiry returns when the value expires after a write, or 0 for never.
func (x reader) expiry(w *command.ValueWrite, old *Value) int64 {
	from := x.now
	if w.ExtendExpiry && old != nil && old.ExpiresAt != 0 {
		from = old.ExpiresAt
	}
	switch {
	case w.KeepExpiry && old != nil:
		return old.ExpiresAt
	case w.ExpireAtMs != 0:
		return w.ExpireAtMs
	case w.ExpireAfterMs > maxTime-from:
		return maxTime
	case w.ExpireAfterMs != 0:
		return max(from+w.ExpireAfterMs, 1) // 0 would mean never
	}
	return 0
}

// meetsConditions reports whether the write may take effect. old is the current value, or nil.
func (x reader) meetsConditions(c *command.WriteValues, w *command.ValueWrite, old *Value, expiresAt int64) (bool, error) {
	conditions := redistable.ValueConditions(w.Conditions)
	has := func(one redistable.ValueConditions) bool { return conditions&one != 0 }
	switch {
	case has(redistable.IfAbsent) && old != nil,
		has(redistable.IfPresent) && old == nil,
		has(redistable.IfExpires) && (old == nil || old.ExpiresAt == 0),
		has(redistable.IfNeverExpires) && (old == nil || old.ExpiresAt != 0),
		has(redistable.IfLater) && (old == nil || old.ExpiresAt == 0 || expiresAt <= old.ExpiresAt),
		has(redistable.IfEarlier) && (old == nil || old.ExpiresAt != 0 && expiresAt >= old.ExpiresAt),
		has(redistable.IfWrittenAt) && (old == nil || old.WrittenAt != w.WrittenAtMs),
		has(redistable.IfMarker) && (old == nil || old.Lease == 0):
		return false, nil
	case has(redistable.IfEqual | redistable.IfEqualOrAbsent):
		compared, err := x.Value(valueID(c, w.EqualKey))
		if err != nil {
			return false, err
		}
		if compared = compared.At(x.now); compared == nil {
			return has(redistable.IfEqualOrAbsent), nil
		}
		return string(compared.Data) == string(w.EqualData), nil
	}
	return true, nil
}

// putValue replaces old with v. Either can be nil. maxKeys is the tenant's quota, or 0.
func (x executor) putValue(id onced.ID, old, v *Value, maxKeys int64) (applied, overQuota bool, err error) {
	if (old == nil) != (v == nil) {
		counts, err := x.Counts(id.Tenant)
		switch {
		case err != nil:
			return false, false, err
		case v == nil:
			counts.Keys--
		case counts.atQuota(maxKeys):
			return false, true, nil
		default:
			counts.Keys++
		}
		x.PutCounts(id.Tenant, counts)
	}
	if v != nil {
		v.DueAt = v.ExpiresAt
		if old != nil && old.DueAt > x.now && old.DueAt < v.ExpiresAt {
			v.DueAt = old.DueAt
		}
	}
	if old != nil || v != nil {
		x.PutValue(id, old, v)
	}
	return true, false, nil
}

// expireValue removes a value that is due, or postpones it.
func (x executor) expireValue(item DueItem) error {
	v, err := x.Value(item.ID)
	if err != nil {
		return err
	}
	if v == nil || v.DueAt != item.At {
		return errWrongDue
	}
	if v.At(x.now) == nil {
		_, _, err = x.putValue(item.ID, v, nil, 0)
		return err
	}
	next := *v
	next.DueAt = v.ExpiresAt
	x.PutValue(item.ID, v, &next)
	return nil
}

func (x executor) expireSession(item DueItem) error {
	s, err := x.Session(item.Session)
	if err != nil {
		return err
	}
	if s == nil || s.ExpiresAt != item.At {
		return errWrongDue
	}
	x.PutSession(item.Session, nil, 0)
	return nil
}

const (
	valueVersion  = 1
	valueImported = 0x80 // a flag in the same byte as the version
	valueErased   = 0x40 // likewise
)

// Append appends the encoding of v to b.
func (v *Value) Append(b []byte) []byte {
	version := byte(valueVersion)
	if v.Imported {
		version |= valueImported
	}
	if v.Erased {
		version |= valueErased
	}
	b = binary.AppendVarint(append(b, version), v.WrittenAt)
	b = binary.AppendVarint(b, v.ExpiresAt)
	b = binary.AppendVarint(b, v.ExpiresAt-v.DueAt)
	b = binary.AppendVarint(b, v.Lease)
	return append(b, v.Data...)
}

// DecodeValue decodes a value. It does not retain b.
func DecodeValue(b []byte) (*Value, error) {
	d := decoder{b: b}
	version := d.byte()
	v := &Value{Imported: version&valueImported != 0, Erased: version&valueErased != 0, WrittenAt: d.varint(), ExpiresAt: d.varint()}
	v.DueAt, v.Lease = v.ExpiresAt-d.varint(), d.varint()
	v.Data, d.b = slices.Clone(d.b), nil
	if err := d.finish("value", version&^(valueImported|valueErased), valueVersion); err != nil {
		return nil, err
	}
	return v, nil
}

// Append appends the encoding of s to b.
func (s *Session) Append(b []byte) []byte {
	b = binary.AppendVarint(append(b, valueVersion), s.ExpiresAt)
	for _, lane := range s.Lanes {
		b = lane.append(b)
	}
	return b
}

func (l Lane) append(b []byte) []byte {
	return appendBytes(binary.AppendUvarint(b, l.Sequence), l.Results)
}

// DecodeSession decodes a session. It does not retain b.
func DecodeSession(b []byte) (*Session, error) {
	d := decoder{b: b}
	version := d.byte()
	s := &Session{ExpiresAt: d.varint()}
	for len(d.b) > 0 {
		s.Lanes = append(s.Lanes, Lane{Sequence: d.uvarint(), Results: slices.Clone(d.bytes())})
	}
	if err := d.finish("session", version, valueVersion); err != nil {
		return nil, err
	}
	return s, nil
}

// The flags of an encoded redistable.ValueResult.
const (
	flagApplied = 1 << iota
	flagOverQuota
	flagExisted
	flagErased
)

func appendValueResult(b []byte, r redistable.ValueResult) []byte {
	var flags byte
	if r.Applied {
		flags |= flagApplied
	}
	if r.OverQuota {
		flags |= flagOverQuota
	}
	if r.Existed {
		flags |= flagExisted
	}
	if r.Erased {
		flags |= flagErased
	}
	return appendBytes(append(b, flags), r.Old)
}

// ValueResults returns the results of a request with n writes.
func ValueResults(r Result, n int) ([]redistable.ValueResult, error) {
	d := decoder{b: r.Values}
	results := make([]redistable.ValueResult, n)
	for i := range results {
		flags := d.byte()
		results[i] = redistable.ValueResult{
			Applied: flags&flagApplied != 0, OverQuota: flags&flagOverQuota != 0, Existed: flags&flagExisted != 0, Old: d.bytes(),
			Erased: flags&flagErased != 0,
		}
	}
	return results, d.finish("the results of writing values", valueVersion, valueVersion)
}

// ReadValues returns values at the given time. The error is CodeInvalidRequest if they are too large together.
func ReadValues(from interface {
	Value(id onced.ID) (*Value, error)
}, r redistable.ReadValuesRequest, now int64) (redistable.ReadValuesResult, error) {
	result, size := redistable.ReadValuesResult{Values: make([]*redistable.Value, len(r.Keys)), Now: onced.Instant(now)}, 0
	for i, key := range r.Keys {
		v, err := from.Value(onced.ID{Tenant: r.Tenant, Scope: r.Scope, Key: onced.Key(key)})
		if err != nil {
			return redistable.ReadValuesResult{}, err
		}
		if v = v.At(now); v != nil {
			if r.NoData {
				result.Values[i] = &redistable.Value{ExpiresAt: onced.Instant(v.ExpiresAt)}
				continue
			}
			if size += len(v.Data); size > redistable.MaxReadBytes {
				return redistable.ReadValuesResult{}, onced.Problemf(onced.CodeInvalidRequest,
					"the values have more than %d bytes together; read fewer keys at a time", redistable.MaxReadBytes)
			}
			result.Values[i] = &redistable.Value{Data: v.Data, ExpiresAt: onced.Instant(v.ExpiresAt), Erased: v.Erased}
		}
	}
	return result, nil
}

// WriteValuesCommand returns the command for a request. The lane must not have another request that is still in
// progress, and the sequence must be larger than that of the lane's previous request.
func WriteValuesCommand(r redistable.WriteValuesRequest, session string, lane uint32, sequence uint64) *command.Command {
	c := &command.WriteValues{
		Session: session, Lane: lane, Sequence: sequence, Tenant: r.Tenant, Scope: r.Scope, MaxKeys: r.MaxKeys,
		Writes: make([]*command.ValueWrite, len(r.Writes)),
	}
	for i := range r.Writes {
		w := &r.Writes[i]
		c.Writes[i] = &command.ValueWrite{
			Key: []byte(w.Key), Action: uint32(w.Action), Data: w.Data, Conditions: uint32(w.If),
			EqualKey: []byte(w.EqualKey), EqualData: w.EqualData, WrittenAtMs: int64(w.WrittenAt),
			KeepExpiry: w.Expiry.Keep, ExpireAfterMs: w.Expiry.AfterMs, ExpireAtMs: int64(w.Expiry.At),
			ExtendExpiry: w.Expiry.Extend, ReturnOld: w.ReturnOld, LeaseMs: w.LeaseMs,
		}
	}
	return &command.Command{Kind: &command.Command_WriteValues{WriteValues: c}}
}

package store

import (
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/legacy"
)

// The keys of the table. Tenants, scopes, and keys contain no bytes below 0x20, so a zero byte separates them
// unambiguously and preserves the order of (tenant, scope, key).
//
//	m                                             the applied index and fsm.Meta
//	g                                             fsm.Routes, which is written only when it changes
//	p                                             fsm.AtRest, which is written only when it changes
//	t                                             fsm.APITokens, which is written only when it changes
//	y                                             fsm.Memory, which is written only when it changes
//	z day(4) name                                 the value of a stored.Memo; see memos.go
//	r tenant 0 scope 0 key                        a row, or a pointer to it; see layout.go
//	o tenant 0 scope 0 key                        empty; exists while the row is open, which means not settled
//	u tenant 0 scope 0 key                        empty; exists while the row is a kept unconfirmed order
//	c                                             empty; exists once a node has found that u lacks none; see unconfirmed.go
//	d at(8) tenant 0 scope 0 key                  exists while the row is due at a time; the row, if r has a pointer
//	b at(8) tenant 0 scope 0 key                  the response of that row, if it is detached
//	d at(8) tenant 0 scope 0 key 0 owner          empty; exists while a canceled owner is due at a time
//	x tenant 0 scope 0 key 0 owner                the time until which the owner is remembered as canceled
//	i prefix(8) tenant 0 scope 0 key              empty; exists while the row has a label whose value has the prefix
//	i prefix(8) 255 tenant 0 digest               the row of a guard; see list.go
//	n tenant                                      counts
//	a number(8)                                   a decision of an operator
//	k tenant 0 scope 0 key 0 number(8)            a copy of the decision, to list those about a key
//	d at(8) 2 number(8) tenant 0 scope 0 key      empty; exists while the decision is due at a time
//
// The keys of values can contain zero bytes, and can be empty. They always come last:
//
//	v tenant 0 scope 0 key                        a value of the Redis port, or a pointer to it
//	l tenant 0 scope 0 key                        empty; exists while the value is a marker (has a lease)
//	s session                                     a session of the Redis port
//	d at(8) 0 tenant 0 scope 0 key                exists while the value is due at a time; the value, if v has a pointer
//	d at(8) 1 session                             empty; exists while the session is due at a time
const (
	spaceMeta         = 'm'
	spaceRoutes       = 'g'
	spaceAtRest       = 'p'
	spaceAPITokens    = 't'
	spaceRow          = 'r'
	spaceOpen         = 'o'
	spaceKept         = 'u'
	spaceKeepsAll     = 'c'
	spaceDue          = 'd'
	spaceResponse     = 'b'
	spaceCancel       = 'x'
	spaceLabel        = 'i'
	spaceCounts       = 'n'
	spaceDecision     = 'a'
	spaceDecisionByID = 'k'
	spaceValue        = 'v'
	spaceMarker       = 'l'
	spaceSession      = 's'
	spaceMemory       = 'y'
	spaceMemo         = 'z'
)

// The first byte after the time in the due index, unless the item is a row or a canceled owner. No tenant begins with it.
const (
	dueValue    = 0
	dueSession  = 1
	dueDecision = 2
)

var metaKey, routesKey, atRestKey = []byte{spaceMeta}, []byte{spaceRoutes}, []byte{spaceAtRest}

var apiTokensKey, memoryKey, keepsAllKey = []byte{spaceAPITokens}, []byte{spaceMemory}, []byte{spaceKeepsAll}

func appendID(b []byte, id onced.ID) []byte {
	b = append(append(b, id.Tenant...), 0)
	b = append(append(b, id.Scope...), 0)
	return append(b, id.Key...)
}

// idKey returns the key of a row, or of an open row.
func idKey(b []byte, space byte, id onced.ID) []byte { return appendID(append(b, space), id) }

// appendTime begins a key in a space that is ordered by time. It inverts the sign bit, so that the keys have that order.
func appendTime(b []byte, space byte, at int64) []byte {
	return binary.BigEndian.AppendUint64(append(b, space), uint64(at)^1<<63)
}

// decodeTime is the inverse of appendTime. The key must have at least timeKeyBytes.
func decodeTime(key []byte) int64 { return int64(binary.BigEndian.Uint64(key[1:]) ^ 1<<63) }

const timeKeyBytes = 9

func responseKey(b []byte, at int64, id onced.ID) []byte {
	return appendID(appendTime(b, spaceResponse, at), id)
}

func dueKey(b []byte, item fsm.DueItem) []byte {
	b = appendTime(b, spaceDue, item.At)
	switch {
	case item.Value:
		return appendID(append(b, dueValue), item.ID)
	case item.Session != "":
		return append(append(b, dueSession), item.Session...)
	case item.Decision != 0:
		return appendID(binary.BigEndian.AppendUint64(append(b, dueDecision), item.Decision), item.ID)
	}
	b = appendID(b, item.ID)
	if item.Owner != "" {
		b = append(append(b, 0), item.Owner...)
	}
	return b
}

func cancelKey(b []byte, id onced.ID, owner string) []byte {
	return append(append(idKey(b, spaceCancel, id), 0), owner...)
}

func sessionKey(b []byte, name string) []byte { return append(append(b, spaceSession), name...) }

func decisionKey(b []byte, number uint64) []byte {
	return binary.BigEndian.AppendUint64(append(b, spaceDecision), number)
}

// decisionByIDKey returns the key of the copy of a decision that is ordered by ID.
func decisionByIDKey(b []byte, id onced.ID, number uint64) []byte {
	return binary.BigEndian.AppendUint64(append(idKey(b, spaceDecisionByID, id), 0), number)
}

func countsKey(b []byte, tenant string) []byte { return append(append(b, spaceCounts), tenant...) }

// spaceEnd returns the exclusive upper bound of the keys that begin with space.
func spaceEnd(space byte) []byte { return []byte{space + 1} }

// decodeID decodes the result of appendID. If there is another separator, rest is the text after it.
func decodeID(b []byte) (id onced.ID, rest string, err error) {
	id, err = decodeValueID(b)
	key, rest, _ := strings.Cut(string(id.Key), "\x00")
	if id.Key = onced.Key(key); err != nil || key == "" {
		return onced.ID{}, "", fmt.Errorf("decoding the key %q of the table: %w", b, ErrDamaged)
	}
	return id, rest, nil
}

// decodeValueID decodes the result of appendID for a value.
func decodeValueID(b []byte) (onced.ID, error) {
	tenant, rest, _ := strings.Cut(string(b), "\x00")
	scope, key, ok := strings.Cut(rest, "\x00")
	if !ok || tenant == "" {
		return onced.ID{}, fmt.Errorf("decoding the key %q of a value: %w", b, ErrDamaged)
	}
	return onced.ID{Tenant: tenant, Scope: scope, Key: onced.Key(key)}, nil
}

func decodeDue(key []byte) (item fsm.DueItem, err error) {
	if len(key) <= timeKeyBytes {
		return fsm.DueItem{}, fmt.Errorf("decoding the key %q of the due index: %w", key, ErrDamaged)
	}
	item.At = decodeTime(key)
	switch rest := key[timeKeyBytes:]; rest[0] {
	case dueValue:
		item.Value = true
		item.ID, err = decodeValueID(rest[1:])
	case dueSession:
		item.Session = string(rest[1:])
	case dueDecision:
		d := fields{b: rest[1:]}
		item.Decision = d.uint64()
		item.ID, err = decodeValueID(d.b)
	default:
		item.ID, item.Owner, err = decodeID(rest)
	}
	return item, err
}

// checkID returns an error for an ID that would be ambiguous as a key. Requests with such IDs are rejected before
// they get here.
func checkID(id onced.ID) error {
	if id.Tenant == "" || id.Key == "" || hasZero(id.Tenant) || hasZero(id.Scope) || hasZero(string(id.Key)) {
		return fmt.Errorf("invalid ID %q: expected a tenant and a key, and no zero bytes", id)
	}
	return nil
}

func hasZero(s string) bool { return strings.IndexByte(s, 0) >= 0 }

// stateVersion is the first byte of an encoded tableState at the base feature level. At higher levels, the first byte is
// the level, so that older releases refuse the table.
const stateVersion = 1

// tableState is the value of metaKey.
type tableState struct {
	applied uint64 // the index of the last Raft entry in the table
	term    uint64 // the term of that entry
	meta    fsm.Meta
}

func (s tableState) append(b []byte) []byte {
	b = append(b, byte(max(stateVersion, s.meta.RaisedLevel)))
	b = binary.AppendUvarint(b, s.applied)
	b = binary.AppendUvarint(b, s.term)
	b = binary.AppendVarint(b, s.meta.Clock)
	b = binary.AppendUvarint(b, s.meta.LastToken)
	b = binary.BigEndian.AppendUint64(b, s.meta.History)
	b = binary.AppendUvarint(b, s.meta.MarkIndex)
	b = binary.BigEndian.AppendUint64(b, s.meta.MarkHistory)
	b = binary.AppendVarint(b, s.meta.Lag)
	return append(b, s.meta.ClusterID...)
}

func decodeState(b []byte) (s tableState, err error) {
	if legacy.IsState(b) {
		return s, ErrNeedsMigration
	}
	d := fields{b: b}
	switch version := uint32(d.take(1)[0]); {
	case version > fsm.BaseLevel:
		s.meta.RaisedLevel = version
	case version != stateVersion:
		d.invalid = true
	}
	if err := fsm.CheckLevel(s.meta.FeatureLevel()); err != nil {
		return s, err
	}
	s.applied, s.term = d.uvarint(), d.uvarint()
	s.meta.Clock, s.meta.LastToken = d.varint(), d.uvarint()
	s.meta.History, s.meta.MarkIndex, s.meta.MarkHistory = d.uint64(), d.uvarint(), d.uint64()
	s.meta.Lag = d.varint()
	s.meta.ClusterID = string(d.b)
	return s, d.err("the table's state")
}

func appendCounts(b []byte, c fsm.Counts) []byte {
	return binary.AppendVarint(binary.AppendVarint(b, c.Keys), c.Open)
}

func decodeCounts(b []byte) (fsm.Counts, error) {
	d := fields{b: b}
	c := fsm.Counts{Keys: d.varint(), Open: d.varint()}
	return c, d.end("a tenant's counts")
}

func decodeUntil(b []byte) (int64, error) {
	d := fields{b: b}
	until := d.varint()
	return until, d.end("the time of a canceled owner")
}

// fields decodes values from the start of b. After a value that is malformed or missing, it returns zeros, and err
// returns ErrDamaged.
type fields struct {
	b       []byte
	invalid bool
}

func (d *fields) take(n int) []byte {
	if n <= 0 || n > len(d.b) {
		d.invalid, d.b = true, nil
		return make([]byte, max(n, 8))
	}
	field := d.b[:n]
	d.b = d.b[n:]
	return field
}

func (d *fields) uint64() uint64 { return binary.BigEndian.Uint64(d.take(8)) }

func (d *fields) uvarint() uint64 {
	v, n := binary.Uvarint(d.b)
	d.take(n)
	return v
}

func (d *fields) varint() int64 {
	v, n := binary.Varint(d.b)
	d.take(n)
	return v
}

func (d *fields) err(what string) error {
	if d.invalid {
		return fmt.Errorf("decoding %s: %w", what, ErrDamaged)
	}
	return nil
}

// end is like err, but also returns ErrDamaged if bytes are left over.
func (d *fields) end(what string) error {
	d.invalid = d.invalid || len(d.b) > 0
	return d.err(what)
}

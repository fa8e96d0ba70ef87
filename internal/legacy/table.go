package legacy

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/disk"
)

// The keys of the table. Its indexes of open and due records follow from these, and are not read.
const (
	spaceState  = 'm' // the applied index and fsm.Meta
	spaceRow    = 'r' // tenant 0 scope 0 key: a row
	spaceCancel = 'x' // tenant 0 scope 0 key 0 owner: the time until which the owner is canceled
	spaceCounts = 'n' // tenant: fsm.Counts
)

// ErrOtherLevel means that a table or a directory does not have feature level 1.
var ErrOtherLevel = errors.New("not written at feature level 1")

// Table is a key table of level 1.
type Table struct {
	Applied uint64 // the index of the last log entry in the table
	Term    uint64 // of that entry
	Meta    fsm.Meta
	Counts  map[string]fsm.Counts // by tenant
	Rows    int

	db pebble.Reader
}

// IsState reports whether the encoded state of a table has level 1. Level 2 begins with the same version byte. But it
// has one more field before the cluster's ID, which is the rest of the state and always has 32 hexadecimal digits.
func IsState(state []byte) bool { return new(Table).decodeState(state) }

// decodeState reports whether b is a state of level 1. It drops the table's checksum, which covers the old encoding.
func (t *Table) decodeState(b []byte) bool {
	d := decoder{b: b}
	version := d.byte()
	t.Applied, t.Term = d.uvarint(), d.uvarint()
	t.Meta.Clock, t.Meta.LastToken = d.varint(), d.uvarint()
	d.take(8)   // the checksum
	d.uvarint() // the index of the last mark
	d.take(8)   // the checksum at the mark
	t.Meta.ClusterID = string(d.b)
	id, err := hex.DecodeString(t.Meta.ClusterID)
	return version == 1 && !d.failed && err == nil && (len(id) == 16 || len(id) == 0)
}

// ReadTable reads the state of the table in db. It returns ErrOtherLevel if a later release has written it. A table that
// was never written is empty.
func ReadTable(db pebble.Reader) (*Table, error) {
	t := &Table{db: db, Counts: map[string]fsm.Counts{}}
	err := t.scan(spaceState, func(_, value []byte) error {
		if !t.decodeState(value) {
			return ErrOtherLevel
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return t, t.scan(spaceCounts, func(tenant, value []byte) error {
		d := decoder{b: value}
		c := fsm.Counts{Keys: d.varint(), Open: d.varint()}
		t.Counts[string(tenant)], t.Rows = c, t.Rows+int(c.Keys)
		return d.finish("the counts of a tenant")
	})
}

// EachRow calls use with each row, converted to today's fields.
func (t *Table) EachRow(use func(onced.ID, *fsm.Row) error) error {
	return t.scan(spaceRow, func(key, value []byte) error {
		id, _, err := decodeKey(key, 3)
		if err != nil {
			return err
		}
		row, err := decodeRow(value)
		if err != nil {
			return err
		}
		return use(id, row)
	})
}

// EachCancel calls use with each canceled owner.
func (t *Table) EachCancel(use func(id onced.ID, owner string, until int64) error) error {
	return t.scan(spaceCancel, func(key, value []byte) error {
		id, owner, err := decodeKey(key, 4)
		d := decoder{b: value}
		until := d.varint()
		if err := errors.Join(err, d.finish("a canceled owner")); err != nil {
			return err
		}
		return use(id, owner, until)
	})
}

// scan calls use with each key of a space, without its first byte.
func (t *Table) scan(space byte, use func(key, value []byte) error) (err error) {
	iter, err := t.db.NewIter(&pebble.IterOptions{LowerBound: []byte{space}, UpperBound: []byte{space + 1}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, iter.Close()) }()
	for ok := iter.First(); ok; ok = iter.Next() {
		value, err := iter.ValueAndErr()
		if err == nil {
			err = use(iter.Key()[1:], value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// decodeKey decodes a tenant, a scope, a key, and, if there are four parts, an owner.
func decodeKey(key []byte, parts int) (id onced.ID, owner string, err error) {
	p := bytes.SplitN(key, []byte{0}, 4)
	if len(p) != parts {
		return id, "", fmt.Errorf("%w: the table has the invalid key %q", disk.ErrDamaged, key)
	}
	if parts == 4 {
		owner = string(p[3])
	}
	return onced.ID{Tenant: string(p[0]), Scope: string(p[1]), Key: onced.Key(p[2])}, owner, nil
}

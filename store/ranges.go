package store

import (
	"bytes"
	"encoding/hex"
	"errors"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/replicas"
)

// A range ends when it has read this many keys or bytes. Purges wait for its snapshot, so it must be short.
const (
	rangeKeys  = 1000
	rangeBytes = 2 << 20
)

// ReadRange returns the checksums of the guards, rows, and values that begin at a key of the table, for a comparison with
// other nodes. from is nil or the End of a range.
func (t *Table) ReadRange(from []byte) (r replicas.Range, _ error) {
	err := t.use(func(d *db) (err error) {
		if from == nil { // Counting reads a key for each tenant, and every account can be a tenant.
			if r.Total, err = d.countKeys(); err != nil {
				return err
			}
		}
		s := d.NewSnapshot()
		defer func() { err = errors.Join(err, s.Close()) }()
		state, err := readState(s)
		if err != nil {
			return err
		}
		r.Index = state.applied
		bounds := &pebble.IterOptions{LowerBound: []byte{spaceLabel}}
		if bytes.Compare(from, bounds.LowerBound) > 0 {
			bounds.LowerBound = from
		}
		var keys, size int
		return each(s, bounds, func(key, value []byte) error {
			if keys++; keys > rangeKeys || size > rangeBytes {
				r.End = bytes.Clone(key)
				return errEnough
			}
			if !isItemKey(key) && !isGuardKey(key) {
				return nil
			}
			itemState, content := readContent(direct{s}, key, value, state.meta.Clock)
			size += len(key) + len(content)
			r.Items = append(r.Items, replicas.Item{Key: bytes.Clone(key), State: itemState, Checksum: xxhash.Sum64(content)})
			return nil
		})
	})
	return r, err
}

// readContent returns the state of an item, and its encoding without pointers. An item that cannot be read is a result of
// the comparison, and no reason to end it.
func readContent(from source, key, stored []byte, now int64) (state string, content []byte) {
	id, _ := decodeValueID(key[1:]) // After an error, a pointer cannot be followed, so the item is unreadable.
	if key[0] == spaceValue {
		if v, err := follow(from, fsm.DueItem{Value: true, ID: id}, stored, fsm.DecodeValue); err == nil {
			return "value", v.Append(nil)
		}
	} else if row, err := followRow(from, id, stored); err == nil {
		if row.Phase == fsm.PhaseFree {
			return "stored", row.Append(nil)
		}
		return row.StateAt(now).String(), row.Append(nil)
	}
	return "unreadable", nil
}

// NameKey returns a name for the key of an item in a range, and whether the item is a value. The keys of guards and
// orders are digests, which it shows in hexadecimal.
func NameKey(key []byte) (id onced.ID, isValue bool) {
	if isGuardKey(key) {
		tenant, digest, _ := strings.Cut(string(key[labelPrefixBytes+1:]), "\x00")
		id = onced.ID{Tenant: tenant, Scope: fsm.GuardScope, Key: onced.Key(digest)}
	} else {
		id, _ = decodeValueID(key[1:]) // A damaged key has no name.
	}
	if scope, isDigest := strings.CutPrefix(id.Scope, "\x7f"); isDigest {
		id.Scope, id.Key = "onced:"+scope, onced.Key(hex.EncodeToString([]byte(id.Key)))
	}
	return id, key[0] == spaceValue
}

package store

import (
	"bytes"
	"encoding/hex"
	"errors"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// A range ends when it has read this many keys or bytes. Purges wait for its snapshot, so it must be short.
const (
	rangeKeys  = 1000
	rangeBytes = 2 << 20
)

// ReadRange returns the checksums of the guards, rows, values, and memos that begin at a key of the table, for a comparison with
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
		if from == nil {
			r.Total += int(state.meta.Memory.Total() / memosPerItem)
		}
		bounds := &pebble.IterOptions{LowerBound: []byte{spaceLabel}}
		if bytes.Compare(from, bounds.LowerBound) > 0 {
			bounds.LowerBound = from
		}
		var keys, size int
		return each(s, bounds, func(key, value []byte) error {
			if last := len(r.Items) - 1; last >= 0 && continuesMemos(r.Items[last].Key, key) {
				r.Items[last].Checksum += memoChecksum(key, value)
				return nil
			}
			if keys++; keys > rangeKeys || size > rangeBytes {
				r.End = bytes.Clone(key)
				return errEnough
			}
			if isMemoKey(key) {
				r.Items = append(r.Items, replicas.Item{Key: bytes.Clone(key), State: "remembered", Checksum: memoChecksum(key, value)})
				return nil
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

// memosPerItem is how many memos are compared as one item, on average. One by one, they would take 30 times as long as the records.
const memosPerItem = 256

// continuesMemos reports whether a key is a memo that belongs to the item that begins at first. Items begin where the
// hashes say, so they are the same on all nodes.
func continuesMemos(first, key []byte) bool {
	return isMemoKey(key) && bytes.HasPrefix(first, key[:dayKeyBytes]) && int(key[len(key)-1])%memosPerItem != 0
}

func memoChecksum(key, value []byte) uint64 { return xxhash.Sum64(slices.Concat(key, value)) }

// readContent returns the state of an item, and its encoding without pointers. An item that cannot be read is a result of
// the comparison, and no reason to end it.
func readContent(from source, key, value []byte, now int64) (state string, content []byte) {
	id, _ := decodeValueID(key[1:]) // After an error, a pointer cannot be followed, so the item is unreadable.
	if key[0] == spaceValue {
		if v, err := follow(from, fsm.DueItem{Value: true, ID: id}, value, fsm.DecodeValue); err == nil {
			return "value", v.Append(nil)
		}
	} else if row, err := followRow(from, id, value); err == nil {
		if row.Phase == fsm.PhaseFree {
			return "stored", row.Append(nil)
		}
		return row.StateAt(now).String(), row.Append(nil)
	}
	return "unreadable", nil
}

// NameKey returns a name for the key of an item in a range, and whether the item is a value. The keys of guards,
// orders, and memos are digests, which it shows in hexadecimal.
func NameKey(key []byte) (id onced.ID, isValue bool) {
	if isMemoKey(key) {
		return admin.MemoID(stored.Memo{Day: decodeDay(key), Name: string(key[dayKeyBytes:])}), false
	}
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

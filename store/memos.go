package store

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/stored"
)

// This file stores the memos of remembered requests.
//
// Their keys begin with the day, and no file has two days. So Pebble rewrites only the day that is being written, and
// forgetting a day deletes its files without reading them. In return, finding a name would take one read for each day.
// memoFilters avoids nearly all of those.

const dayKeyBytes = 5

func dayKey(b []byte, day stored.Day) []byte {
	return binary.BigEndian.AppendUint32(append(b, spaceMemo), uint32(day))
}

// decodeDay is the inverse of dayKey. The key must have at least dayKeyBytes.
func decodeDay(key []byte) stored.Day { return stored.Day(binary.BigEndian.Uint32(key[1:])) }

func memoKey(b []byte, day stored.Day, name string) []byte { return append(dayKey(b, day), name...) }

func isMemoKey(key []byte) bool { return len(key) > dayKeyBytes && key[0] == spaceMemo }

func decodeMemo(key, value []byte) (stored.Memo, error) {
	if isMemoKey(key) {
		if m := (stored.Memo{Day: decodeDay(key), Name: string(key[dayKeyBytes:]), Value: string(value)}); m.IsValid() {
			return m, nil
		}
	}
	return stored.Memo{}, fmt.Errorf("decoding the remembered key %x: %w", key, ErrDamaged)
}

// txMemo is a memo that a transaction has stored or deleted.
type txMemo struct {
	stored.Memo
	exists bool
}

// PutMemo implements fsm.Tx.
func (tx *Tx) PutMemo(m stored.Memo, exists bool) {
	if tx.memos == nil {
		tx.memos = map[string][]txMemo{}
	}
	others := slices.DeleteFunc(tx.memos[m.Name], func(old txMemo) bool { return old.Day == m.Day })
	tx.memos[m.Name] = append(others, txMemo{m, exists})
}

// Memo implements fsm.View.
func (tx *Tx) Memo(day stored.Day, name string) (value string, exists bool, _ error) {
	memos, err := tx.findMemos(name, day, day)
	if len(memos) == 0 {
		return "", false, err
	}
	return memos[0].Value, true, err
}

// Memos implements fsm.View.
func (tx *Tx) Memos(name string) ([]stored.Memo, error) {
	memory := tx.meta.Memory
	if memory == nil {
		return nil, nil
	}
	return tx.findMemos(name, memory.First, memory.First+stored.RememberedDays)
}

// findMemos returns the memos with a name from the first to the last day, the oldest first.
func (tx *Tx) findMemos(name string, first, last stored.Day) (memos []stored.Memo, err error) {
	isOutside := func(day stored.Day) bool { return day < first || day > last || !tx.meta.Memory.Keeps(day) }
	if suspects := tx.db.memoFilters.suspects(name, first, last); len(suspects) > 0 {
		err = tx.use(func(d *db) (err error) {
			memos, err = d.readMemos(name, suspects)
			return err
		})
	}
	for _, written := range tx.memos[name] {
		memos = slices.DeleteFunc(memos, func(m stored.Memo) bool { return m.Day == written.Day })
		if written.exists {
			memos = append(memos, written.Memo)
		}
	}
	slices.SortFunc(memos, func(a, b stored.Memo) int { return int(a.Day - b.Day) })
	return slices.DeleteFunc(memos, func(m stored.Memo) bool { return isOutside(m.Day) }), err
}

// readMemos reads the memos that a name has on some days.
func (d *db) readMemos(name string, days []suspectDay) (memos []stored.Memo, _ error) {
	iter, err := d.NewIter(&pebble.IterOptions{UseL6Filters: true})
	if err != nil {
		return nil, err
	}
	for _, day := range days {
		key := memoKey(nil, day.day, name)
		var found bool
		iter.SetBounds(key, append(key, 0))
		if day.unfiltered {
			found = iter.SeekPrefixGE(key)
		} else { // Pebble's Bloom filter is no longer in the cache, and is a hundred times as large as the block.
			found = iter.First()
		}
		if found {
			memos = append(memos, stored.Memo{Day: day.day, Name: name, Value: string(iter.Value())})
		}
		if iter.Error() != nil { // The next seek would clear it.
			break
		}
	}
	if err := iter.Close(); err != nil {
		return nil, fmt.Errorf("reading remembered keys: %w", pebbleError(err))
	}
	return memos, nil
}

// Attached implements fsm.View.
func (tx *Tx) Attached(id onced.ID, row *fsm.Row) (*fsm.Row, error) {
	attached := *row
	return &attached, tx.use(func(d *db) error { return attachResponse(d, id, &attached) })
}

// putMemos writes the memos of a transaction, and deletes the days that it has forgotten.
func (w *batchWriter) putMemos(memos map[string][]txMemo, was, is *fsm.Memory) {
	if was == is && len(memos) == 0 {
		return
	}
	for _, day := range was.Days() {
		if !is.Keeps(day) {
			w.add(pebble.InternalKeyKindRangeDelete, dayKey(w.key[:0], day), dayKey(w.val[:0], day+1))
		}
	}
	for _, days := range memos { // The batch is sorted, so their order does not matter.
		for _, m := range days {
			switch key := memoKey(w.key[:0], m.Day, m.Name); {
			case !is.Keeps(m.Day):
			case m.exists:
				w.set(key, []byte(m.Value))
			default:
				w.delete(key)
			}
		}
	}
}

// Memo returns the memo of a day that has a name.
func (t *Table) Memo(day stored.Day, name string) (m stored.Memo, exists bool, _ error) {
	err := t.use(func(d *db) error {
		memos, err := d.readMemos(name, []suspectDay{{day: day}})
		if exists = len(memos) > 0; exists {
			m = memos[0]
		}
		return err
	})
	return m, exists, err
}

// FindMemos returns up to limit memos whose names begin with a prefix, the oldest first.
func (t *Table) FindMemos(prefix string, limit int) (memos []stored.Memo, _ error) {
	err := t.use(func(d *db) error {
		for _, day := range t.Meta().Memory.Days() {
			first := memoKey(nil, day, prefix)
			err := each(d, &pebble.IterOptions{LowerBound: first, UpperBound: dayKey(nil, day+1)}, func(key, value []byte) error {
				if !bytes.HasPrefix(key, first) || len(memos) >= limit {
					return errEnough
				}
				m, err := decodeMemo(key, value)
				memos = append(memos, m)
				return err
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("reading remembered keys: %w", err)
	}
	return memos, nil
}

const (
	// memoDiskBytes is about what a memo takes on disk. That of a key takes less, and that of a guard more, but has a key's beside it.
	memoDiskBytes = 32
	// memoDiskShare is the part of the disk for the memos and their copies. The rest is for records.
	memoDiskShare = 0.25
	// catchUpCopies is how often the table must fit on the disk, so that a node can catch up.
	catchUpCopies = 2.5
)

// MemoCapacity returns for how many memos this node has room. backups is the number of backups that share its disk.
// The result depends on the size of the disk, but not on its free space. Otherwise, one large file could erase the memos for good.
func (d *Dir) MemoCapacity(backups int) (uint64, error) {
	space, err := d.Space()
	if err != nil {
		return 0, err
	}
	capacity := uint64(d.table.opts.filterBytes() / memoCacheBytes)
	size := max(space.Total, d.diskSize.Load()) // On ZFS, it shrinks while other datasets grow.
	d.diskSize.Store(size)
	if size != 0 { // Some file systems report no size.
		onDisk := float64(size) * memoDiskShare / (catchUpCopies + float64(backups)) / memoDiskBytes
		capacity = min(capacity, uint64(onDisk))
	}
	return max(capacity, 1), nil
}

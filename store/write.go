package store

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// batchWriter collects the writes of one batch. Its put methods also keep the indexes up to date.
type batchWriter struct {
	writes   []write
	data     []byte                          // the keys and values of writes
	key, val []byte                          // room for the arguments of the next write
	small    [1 + binary.MaxVarintLen64]byte // the same for a pointer
	pointers bool                            // the table has layoutLevel
	dueFloor int64                           // not later than any time in the due index
	removed  int                             // the deletions in the due index since dropPast has acted
	err      error
}

// write has its key in data[start:value], and its value in data[value:end].
type write struct {
	kind              pebble.InternalKeyKind
	start, value, end int
}

// maxReusedBytes limits the memory that a batchWriter keeps after a large batch.
const maxReusedBytes = 1 << 20

func (w *batchWriter) add(kind pebble.InternalKeyKind, key, val []byte) {
	start := len(w.data)
	w.data = append(append(w.data, key...), val...)
	w.writes = append(w.writes, write{kind, start, start + len(key), len(w.data)})
	w.key = slices.Grow(w.key[:0], len(key))
}

func (w *batchWriter) set(key, val []byte) { w.add(pebble.InternalKeyKindSet, key, val) }

func (w *batchWriter) delete(key []byte) { w.add(pebble.InternalKeyKindDelete, key, nil) }

// commit commits the writes, and empties w. It sorts them, because Pebble then finds the place of each key from that of
// the previous one. Writes to the same key keep their order.
func (w *batchWriter) commit(d *db) error {
	key := func(x write) []byte { return w.data[x.start:x.value] }
	slices.SortFunc(w.writes, func(a, b write) int { return cmp.Or(bytes.Compare(key(a), key(b)), a.start-b.start) })
	b := d.NewBatch()
	defer b.Close()
	for _, x := range w.writes {
		switch x.kind {
		case pebble.InternalKeyKindSet:
			w.fail(b.Set(key(x), w.data[x.value:x.end], nil))
		case pebble.InternalKeyKindDelete:
			w.fail(b.Delete(key(x), nil))
		case pebble.InternalKeyKindRangeDelete:
			w.fail(b.DeleteRange(key(x), w.data[x.value:x.end], nil))
		default:
			w.fail(b.SingleDelete(key(x), nil))
		}
	}
	err := w.err
	if w.writes, w.data, w.err = w.writes[:0], w.data[:0], nil; cap(w.data) > maxReusedBytes {
		w.writes, w.data, w.val = nil, nil, nil
	}
	if err != nil {
		return err
	}
	return d.commit(b)
}

// fail records an error, unless there already is one.
func (w *batchWriter) fail(err error) {
	if w.err == nil {
		w.err = err
	}
}

// setListed adds an ID to an index without values, or removes it.
func (w *batchWriter) setListed(space byte, id onced.ID, was, is bool) {
	switch {
	case is && !was:
		w.set(idKey(w.key[:0], space, id), nil)
	case was && !is:
		// The key was set only once, and usually a moment ago. A flush then writes neither that nor the deletion.
		w.add(pebble.InternalKeyKindSingleDelete, idKey(w.key[:0], space, id), nil)
	}
}

func (w *batchWriter) putCancel(c *txCancel) {
	err := checkID(c.id)
	if c.owner == "" {
		err = fmt.Errorf("a canceled reservation of %q has no owner", c.id)
	}
	w.fail(err)
	switch {
	case c.until != 0:
		w.val = binary.AppendVarint(w.val[:0], c.until)
		w.set(cancelKey(w.key[:0], c.id, c.owner), w.val)
	case c.old != 0:
		w.delete(cancelKey(w.key[:0], c.id, c.owner))
	}
	w.moveDue(fsm.DueItem{ID: c.id, Owner: c.owner}, c.old, c.until)
}

func (w *batchWriter) putCounts(c *txCounts) {
	key := countsKey(w.key[:0], c.tenant)
	if c.counts == (fsm.Counts{}) {
		w.delete(key)
		return
	}
	w.val = appendCounts(w.val[:0], c.counts)
	w.set(key, w.val)
}

func dueTime(r *fsm.Row) int64 {
	if r == nil {
		return 0
	}
	return r.Due()
}

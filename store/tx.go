package store

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

var _ fsm.Tx = (*Tx)(nil)

// Tx collects the writes of one or more Raft entries. It sees its own writes. Commit writes all of them to the table
// atomically. A Tx must be used by one goroutine.
type Tx struct {
	table *Table
	db    *db

	meta     fsm.Meta
	rows     map[onced.ID]*txRow
	cancels  map[txOwner]*txCancel
	counts   map[string]*txCounts
	values   map[onced.ID]*txValue
	sessions map[string]*txSession
	memos    map[string][]txMemo // only those that were written, by name

	responseBytes int // of the large responses that were read

	// The writes in order, so that a batch does not depend on the order of a map.
	putRows     []*txRow
	putCancels  []*txCancel
	putCounts   []*txCounts
	putValues   []*txValue
	putSessions []*txSession
	decisions   []txDecision
}

// txRow is a row in the table (old), and in the transaction (row).
type txRow struct {
	id       onced.ID
	old, row *fsm.Row
	put      bool
}

type txOwner struct {
	id    onced.ID
	owner string
}

// txCancel is the time until which an owner is canceled in the table (old), and in the transaction (until).
type txCancel struct {
	txOwner
	old, until int64
	put        bool
}

type txCounts struct {
	tenant string
	counts fsm.Counts
	put    bool
}

// Begin starts a transaction. There can be only one at a time.
func (t *Table) Begin() *Tx {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return &Tx{
		table: t, db: t.db, meta: t.Meta(),
		rows: map[onced.ID]*txRow{}, cancels: map[txOwner]*txCancel{}, counts: map[string]*txCounts{},
		values: map[onced.ID]*txValue{}, sessions: map[string]*txSession{},
	}
}

// use is like Table.use, but returns an error if the table was replaced after Begin.
func (tx *Tx) use(read func(*db) error) error {
	return tx.table.use(func(d *db) error {
		if d != tx.db {
			return errors.New("the table was restored after the transaction began")
		}
		return read(d)
	})
}

// Row implements fsm.View.
func (tx *Tx) Row(id onced.ID) (*fsm.Row, error) {
	if r := tx.rows[id]; r != nil {
		return r.row, nil
	}
	if id.Scope == fsm.GuardScope && tx.db.filter.lacks(rowKey(make([]byte, 0, 128), id)) {
		return nil, nil // Most guards are new, and asking again is cheaper than remembering that.
	}
	old, cached := tx.db.cache.row(id)
	r := &txRow{id: id, old: old}
	if !cached {
		err := tx.use(func(d *db) (err error) {
			r.old, err = readRow(d, id)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	if r.old != nil && len(r.old.Response) > maxInlineResponse {
		if tx.responseBytes += len(r.old.Response); tx.responseBytes > maxTxResponseBytes {
			return r.old, nil
		}
	}
	r.row = r.old
	tx.rows[id] = r
	return r.row, nil
}

// maxTxResponseBytes limits the responses that a transaction caches. It reads further ones again each time.
const maxTxResponseBytes = 16 << 20

// Close does nothing, because a transaction holds no resources. It remains for programs that call it.
func (tx *Tx) Close() error { return nil }

// PutRow implements fsm.Tx.
func (tx *Tx) PutRow(id onced.ID, old, row *fsm.Row) {
	r := tx.rows[id]
	if r == nil {
		r = &txRow{id: id, old: old}
		tx.rows[id] = r
	}
	r.row = row
	if !r.put {
		r.put = true
		tx.putRows = append(tx.putRows, r)
	}
}

// CanceledUntil implements fsm.View.
func (tx *Tx) CanceledUntil(id onced.ID, owner string) (int64, error) {
	key := txOwner{id, owner}
	if c := tx.cancels[key]; c != nil {
		return c.until, nil
	}
	c := &txCancel{txOwner: key}
	err := tx.use(func(d *db) error {
		return d.get(cancelKey(make([]byte, 0, 128), id, owner), func(v []byte) (err error) {
			c.old, err = decodeUntil(v)
			return err
		})
	})
	if err != nil {
		return 0, err
	}
	c.until = c.old
	tx.cancels[key] = c
	return c.until, nil
}

// PutCancel implements fsm.Tx.
func (tx *Tx) PutCancel(id onced.ID, owner string, old, until int64) {
	key := txOwner{id, owner}
	c := tx.cancels[key]
	if c == nil {
		c = &txCancel{txOwner: key, old: old}
		tx.cancels[key] = c
	}
	c.until = until
	if !c.put {
		c.put = true
		tx.putCancels = append(tx.putCancels, c)
	}
}

// Counts implements fsm.View.
func (tx *Tx) Counts(tenant string) (fsm.Counts, error) {
	if c := tx.counts[tenant]; c != nil {
		return c.counts, nil
	}
	if cached := tx.db.cache.countsOf(tenant); cached != nil {
		return *cached, nil
	}
	c := &txCounts{tenant: tenant}
	err := tx.use(func(d *db) (err error) {
		c.counts, err = d.counts(tenant)
		return err
	})
	if err != nil {
		return fsm.Counts{}, err
	}
	tx.counts[tenant] = c
	return c.counts, nil
}

// PutCounts implements fsm.Tx.
func (tx *Tx) PutCounts(tenant string, counts fsm.Counts) {
	c := tx.counts[tenant]
	if c == nil {
		c = &txCounts{tenant: tenant}
		tx.counts[tenant] = c
	}
	c.counts = counts
	if !c.put {
		c.put = true
		tx.putCounts = append(tx.putCounts, c)
	}
}

// Meta implements fsm.View.
func (tx *Tx) Meta() fsm.Meta { return tx.meta }

// PutMeta implements fsm.Tx.
func (tx *Tx) PutMeta(m fsm.Meta) { tx.meta = m }

// Touched returns the IDs of the rows that were written, each once, and then those of the guards that one of them has stopped
// holding.
func (tx *Tx) Touched() []onced.ID {
	ids := make([]onced.ID, len(tx.putRows))
	for i, r := range tx.putRows {
		ids[i] = r.id
	}
	for _, r := range tx.putRows {
		if r.old.IsOpen() && (!r.row.IsOpen() || r.row.ReportedUnknownAt != r.old.ReportedUnknownAt) {
			ids = append(ids, r.old.GuardIDs(r.id)...)
		}
	}
	return ids
}

// Commit writes everything to the table, together with the index and term of the last Raft entry. It does not wait
// for the disk, because Raft's log has the entries. After an error, the node must not continue, because its memory
// and its table may differ.
func (tx *Tx) Commit(index, term uint64) error {
	t := tx.table
	t.writes.Lock()
	defer t.writes.Unlock()
	err := tx.use(func(d *db) error { return tx.commit(d, index, term) })
	if err != nil {
		return fmt.Errorf("committing entry %d: %w", index, err)
	}
	return nil
}

func (tx *Tx) commit(d *db, index, term uint64) error {
	if applied := tx.table.Applied(); index <= applied {
		return fmt.Errorf("the table already has entry %d", applied)
	}
	w := tx.table.writer
	if len(w.writes) > 0 { // A panic has interrupted the previous commit.
		*w = batchWriter{}
	}
	w.dueFloor, w.pointers = d.dueFloor, tx.meta.FeatureLevel() >= layoutLevel
	for _, r := range tx.putRows {
		w.putRow(r)
	}
	for _, c := range tx.putCancels {
		w.putCancel(c)
	}
	for _, c := range tx.putCounts {
		w.putCounts(c)
	}
	for _, v := range tx.putValues {
		w.putValue(v)
	}
	for _, s := range tx.putSessions {
		w.putSession(s)
	}
	for _, d := range tx.decisions {
		w.putDecision(d)
	}
	w.putMemos(tx.memos, tx.table.Meta().Memory, tx.meta.Memory)
	w.dropPast(tx.meta.Clock)
	d.dueFloor = w.dueFloor
	if err := tx.table.write(w, tableState{applied: index, term: term, meta: tx.meta}); err != nil {
		return err
	}
	d.cache.update(tx.putRows, tx.putValues, tx.putCounts)
	d.updateMemoFilters(tx.memos, tx.meta.Memory)
	return nil
}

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

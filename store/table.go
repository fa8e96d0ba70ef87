package store

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// Table is the key table. Only the state machine's goroutine changes its content, through Begin and Tx.Commit. All other
// methods may be called on any goroutine.
type Table struct {
	files  files
	opts   dbOptions
	writes sync.Mutex // held while a batch is committed, and while the table is replaced

	mu     sync.RWMutex // read-locked while db is in use, locked to replace or close it
	db     *db
	closed bool

	writer *batchWriter // guarded by writes; it is here so that its memory is reused

	state atomic.Pointer[tableState] // changes after the batch that contains it is committed

	pageReads     chan struct{} // has an element for each page that List is reading
	turns         chan struct{} // has an element for each turn; see TakeTurn
	responseReads chan struct{} // see fewResponses

	checkpoints atomic.Uint64 // the number of checkpoints so far, for their names
	rewrites    atomic.Uint64 // the same for the files that were encrypted again
}

// tableMemtableBytes is a compromise. With smaller memtables, fewer reservations are completed before they are flushed,
// and each flush of random keys rewrites much of the level below. With larger ones, writes miss the processor's
// caches, and a restart has more entries to apply again.
const tableMemtableBytes = 16 << 20

// db is one Pebble database, in the directory table-<n>.
type db struct {
	*pebble.DB
	name   string // of its directory
	guard  *guard
	log    *slog.Logger
	cache  *rowCache
	filter keyFilter
	mover  *mover
	clock  *atomic.Int64 // the time of the table, for flushes and compactions
	// dueFloor is a time before which nothing is due. NextDue and Tx.Due start there, so that they do not read the
	// tombstones that a purge has left. It is guarded by Table.writes, because it must change together with the data.
	dueFloor int64

	memoFilters memoFilters
	older       olderOrders
}

// openDB opens or creates the database in a directory.
func openDB(f files, o dbOptions, name string) (*db, tableState, error) {
	path := f.path(name)
	options, clock := pebbleOptions(f, o), new(atomic.Int64)
	tuneCompactions(options, clock)
	options.DisableWAL = true // Raft's log has the entries
	options.EventListener.DataCorruption = func(i pebble.DataCorruptionInfo) {
		// The text of i has several lines, and the keys of clients.
		f.guard.trip(fmt.Errorf("reading the table: %s: %w", i.Path, pebbleError(i.Details)))
	}
	for i := range options.Levels {
		options.Levels[i].FilterPolicy = bloom.FilterPolicy(10) // a key is in one level at most
	}
	blocks := pebble.NewCache(options.CacheSize)
	defer blocks.Unref()
	options.Cache = blocks
	mover := newMover(options)
	p, err := openPebble(f.guard, path, options)
	if err != nil {
		return nil, tableState{}, fmt.Errorf("opening table %s: %w", path, pebbleError(err))
	}
	d := &db{DB: p, name: name, guard: f.guard, log: o.log, clock: clock, mover: mover, cache: newRowCache(), dueFloor: math.MinInt64}
	d.filter.blocks = blocks
	state, err := readState(p)
	if err != nil {
		return nil, tableState{}, errors.Join(fmt.Errorf("opening table %s: %w", path, err), d.Close())
	}
	clock.Store(state.meta.Clock)
	d.openMemoFilters(state.meta.Memory, o.filterBytes())
	mover.start(d, o.memtableBytes/8)
	return d, state, nil
}

// readState returns the zero value for a new table.
func readState(from pebble.Reader) (state tableState, err error) {
	err = get(from, metaKey, func(v []byte) (err error) {
		state, err = decodeState(v)
		return err
	})
	if err != nil {
		return state, err
	}
	err = get(from, atRestKey, func(v []byte) (err error) {
		state.meta.AtRest, err = fsm.DecodeAtRest(v)
		return err
	})
	if err != nil {
		return state, err
	}
	err = get(from, apiTokensKey, func(v []byte) (err error) {
		state.meta.APITokens, err = fsm.DecodeAPITokens(v)
		return err
	})
	if err != nil {
		return state, err
	}
	err = get(from, memoryKey, func(v []byte) (err error) {
		state.meta.Memory, err = fsm.DecodeMemory(v)
		return err
	})
	if err != nil {
		return state, err
	}
	err = get(from, routesKey, func(v []byte) (err error) {
		state.meta.Routes, err = fsm.DecodeRoutes(v)
		return err
	})
	return state, err
}

// get implements source.
func (d *db) get(key []byte, read func([]byte) error) error {
	if d.filter.lacks(key) || d.filesLack(key) {
		return nil
	}
	return get(d.DB, key, read)
}

// filesLack reports whether the table certainly lacks a row or a value. It stands in for keyFilter.lacks until that filter is built.
// Get would ignore the Bloom filters of the last level, and so read from the disk for every new key.
func (d *db) filesLack(key []byte) bool {
	if d.filter.current.Load() != nil {
		return false
	}
	// Get is cheaper than reading a Bloom filter that the cache cannot keep.
	if !isItemKey(key) || !d.filter.roomy.Load() {
		return false
	}
	iter, err := d.NewIter(&pebble.IterOptions{UseL6Filters: true})
	if err != nil {
		return false
	}
	found := iter.SeekPrefixGE(key)
	return iter.Close() == nil && !found
}

func get(from pebble.Reader, key []byte, read func([]byte) error) error {
	v, closer, err := from.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("reading the table: %w", pebbleError(err))
	}
	return errors.Join(read(v), closer.Close())
}

// flush writes all committed batches to disk.
func (d *db) flush() error {
	if err := d.guard.err(); err != nil {
		return fmt.Errorf("flushing the table: %w", err)
	}
	flushed, err := d.AsyncFlush()
	if err != nil {
		return fmt.Errorf("flushing the table: %w", err)
	}
	select {
	case <-flushed:
	case <-d.guard.ended: // Pebble would try again forever
	}
	return d.guard.err()
}

// Close closes the database. No batch may be committed during or after the call.
func (d *db) Close() error {
	d.mover.stop()
	d.filter.builds.Wait()
	d.memoFilters.builds.Wait()
	if !d.guard.lost.Load() { // Otherwise, it may wait for Pebble forever.
		d.mover.running.Wait()
	}
	return closePebble(d.guard, d.DB)
}

// openTable opens the current table, and removes all others.
func openTable(f files, o dbOptions) (*Table, error) {
	name, err := f.current()
	if err != nil {
		return nil, err
	}
	if err := f.chooseKey(name); err != nil {
		return nil, err
	}
	d, state, err := openDB(f, o, name)
	if err != nil {
		return nil, err
	}
	t := &Table{files: f, opts: o, db: d, writer: new(batchWriter)}
	t.pageReads, t.turns = make(chan struct{}, maxReaders), make(chan struct{}, maxReaders)
	t.responseReads = make(chan struct{}, maxReaders)
	t.state.Store(&state)
	return t, nil
}

// CURRENT contains the name of the current table.
const (
	currentFile = "CURRENT"
	tablePrefix = "table-"
)

func tableName(n uint64) string { return tablePrefix + strconv.FormatUint(n, 10) }

// tableNumber is the inverse of tableName.
func tableNumber(name string) (uint64, bool) {
	digits, ok := strings.CutPrefix(name, tablePrefix)
	n, err := strconv.ParseUint(digits, 10, 64)
	return n, ok && err == nil && tableName(n) == name
}

// current returns the name of the current table and removes any other tables that a crash has left. In a new
// directory, it writes CURRENT before the first table is created, so every directory with a table has a CURRENT.
func (f files) current() (string, error) {
	data, err := f.read(f.path(currentFile))
	isNew := errors.Is(err, fs.ErrNotExist)
	if err != nil && !isNew {
		return "", err
	}
	current := strings.TrimSuffix(string(data), "\n")
	if _, ok := tableNumber(current); !ok && !isNew {
		return "", fmt.Errorf("reading %s: %w: it contains %.40q, expected the name of a table",
			f.path(currentFile), ErrDamaged, current)
	}
	names, err := f.List(f.root)
	if err != nil {
		return "", fmt.Errorf("listing %s: %w", f.root, err)
	}
	for _, name := range names {
		if _, ok := tableNumber(name); !ok || name == current {
			continue
		}
		if isNew {
			return "", fmt.Errorf("opening %s: %w: it has a %s, but no %s", f.root, ErrDamaged, name, currentFile)
		}
		if err := f.RemoveAll(f.path(name)); err != nil {
			return "", fmt.Errorf("removing the old table %s: %w", f.path(name), err)
		}
	}
	if isNew {
		return tableName(1), f.setCurrent(tableName(1))
	}
	return current, nil
}

// setCurrent durably makes another table the current one.
func (f files) setCurrent(name string) error {
	return f.replace(f.path(currentFile), []byte(name+"\n"))
}

// Applied returns the index of the last Raft entry in the table.
func (t *Table) Applied() uint64 { return t.state.Load().applied }

// AppliedTerm returns the term of the entry at Applied.
func (t *Table) AppliedTerm() uint64 { return t.state.Load().term }

// Meta returns the state machine's metadata as of Applied.
func (t *Table) Meta() fsm.Meta { return t.state.Load().meta }

// History returns the checksum of all changes up to an index, and that index. Tables of one cluster have the same
// history at the same index.
func (t *Table) History() (index, history uint64) {
	s := t.state.Load()
	return s.applied, s.meta.History
}

// Metrics describe the table's size.
type Metrics struct {
	DiskBytes     uint64 // includes files that are about to be removed
	MemtableBytes uint64
}

// Metrics returns the table's metrics, or zeros if it is closed.
func (t *Table) Metrics() (m Metrics) {
	_ = t.use(func(d *db) error {
		p := d.DB.Metrics()
		m = Metrics{DiskBytes: p.DiskSpaceUsage(), MemtableBytes: p.MemTable.Size}
		return nil
	})
	return m
}

// use calls read with the database and keeps it open during the call. read must not call methods of the Table.
func (t *Table) use(read func(*db) error) error {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.closed {
		return ErrClosed
	}
	return read(t.db)
}

// Flush writes all entries up to Applied to disk. It may take as long as writing a few memtables.
func (t *Table) Flush() error { return t.use((*db).flush) }

// write commits a batch, together with the new state. The caller holds t.writes, and is in a call of use.
func (t *Table) write(w *batchWriter, state tableState) error {
	w.fail(t.files.guard.err())
	w.set(metaKey, state.append(w.val[:0]))
	if tokens := state.meta.APITokens; tokens != t.Meta().APITokens {
		w.set(apiTokensKey, tokens.Append(nil))
	}
	if routes := state.meta.Routes; routes != t.Meta().Routes {
		w.set(routesKey, routes.Append(nil))
	}
	if atRest := state.meta.AtRest; atRest != t.Meta().AtRest {
		w.set(atRestKey, atRest.Append(nil))
	}
	if memory := state.meta.Memory; memory != t.Meta().Memory {
		w.set(memoryKey, memory.Append(nil))
	}
	if err := w.commit(t.db); err != nil {
		return fmt.Errorf("writing the table: %w", err)
	}
	t.db.clock.Store(state.meta.Clock)
	t.state.Store(&state)
	return nil
}

// advance increases the applied index to index. The table must already contain all entries for the state machine up
// to that index.
func (t *Table) advance(index, term uint64) error {
	t.writes.Lock()
	defer t.writes.Unlock()
	return t.use(func(*db) error {
		state := *t.state.Load()
		if state.applied >= index {
			return nil
		}
		state.applied, state.term = index, term
		return t.write(new(batchWriter), state)
	})
}

// close flushes the table, unless the disk has failed, and closes it. Further calls return nil.
func (t *Table) close() error {
	var errs []error
	if t.files.guard.err() == nil {
		if err := t.Flush(); err != nil && !errors.Is(err, ErrClosed) {
			errs = append(errs, err)
		}
	}
	t.writes.Lock()
	defer t.writes.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil
	}
	t.closed = true
	if err := t.db.Close(); err != nil {
		errs = append(errs, fmt.Errorf("closing the table: %w", err))
	}
	return errors.Join(errs...)
}

// Row returns a record's row, or nil if there is none. It may be newer than Applied.
func (t *Table) Row(id onced.ID) (row *fsm.Row, err error) {
	err = t.use(func(d *db) (err error) {
		row, err = readLatest(d, id, func(from source, id onced.ID) (*fsm.Row, error) {
			return readRow(fewResponses{from, t.responseReads}, id)
		})
		return err
	})
	return row, err
}

// fewResponses reads only a few detached responses at a time, because no budget can count one before its size is known.
type fewResponses struct {
	source
	reads chan struct{}
}

func (f fewResponses) get(key []byte, read func([]byte) error) error {
	if key[0] == spaceResponse {
		f.reads <- struct{}{}
		defer func() { <-f.reads }()
	}
	return f.source.get(key, read)
}

// Counts returns a tenant's counts.
func (t *Table) Counts(tenant string) (c fsm.Counts, err error) {
	err = t.use(func(d *db) (err error) {
		c, err = d.counts(tenant)
		return err
	})
	return c, err
}

func (d *db) counts(tenant string) (c fsm.Counts, err error) {
	err = d.get(countsKey(nil, tenant), func(v []byte) (err error) {
		c, err = decodeCounts(v)
		return err
	})
	return c, err
}

// countKeys returns the number of records and values of all tenants, according to their counts.
func (d *db) countKeys() (keys int, err error) {
	err = d.scan(spaceCounts, func(_, value []byte) error {
		counts, err := decodeCounts(value)
		keys += int(counts.Keys)
		return err
	})
	return keys, err
}

// readOpenRow reads a row that is in the index of open rows.
func readOpenRow(s *pebble.Snapshot, id onced.ID) (*fsm.Row, error) {
	row, err := readRow(direct{s}, id)
	if err == nil && row == nil {
		err = fmt.Errorf("reading the open rows: %w: %q has no row", ErrDamaged, id)
	}
	return row, err
}

// errEnough ends each without an error.
var errEnough = errors.New("enough keys")

// each calls use with each key in a range.
func each(from pebble.Reader, bounds *pebble.IterOptions, use func(key, value []byte) error) error {
	iter, err := from.NewIter(bounds)
	if err != nil {
		return err
	}
	for ok := iter.First(); ok && err == nil; ok = iter.Next() {
		var value []byte
		if value, err = iter.ValueAndErr(); err == nil {
			err = use(iter.Key(), value)
		}
	}
	if err == errEnough {
		err = nil
	}
	return errors.Join(err, iter.Close())
}

// maxCachedRows limits each part of the cache. It is far larger than the usual number of short operations in progress.
const maxCachedRows = 4096

// maxCachedValue is the size of the largest value in the cache. It has room for a lock or a marker.
const maxCachedValue = 64

// rowCache makes most reads of a transaction unnecessary. It contains open rows, the rows of orders, small values, and the
// counts of tenants, most of which change soon.
// It always matches the table: each Commit updates it, and a new table gets a new cache.
type rowCache struct {
	mu     sync.Mutex
	rows   map[onced.ID]*fsm.Row   // open rows; the rows themselves never change
	values map[onced.ID]*fsm.Value // small values; they never change, either
	// orders has nil for a deleted row. A payment looks for that row again when it completes, and the filter of keys
	// cannot forget it.
	orders map[onced.ID]*fsm.Row
	counts map[string]*fsm.Counts
}

func newRowCache() *rowCache {
	return &rowCache{
		rows: map[onced.ID]*fsm.Row{}, values: map[onced.ID]*fsm.Value{}, orders: map[onced.ID]*fsm.Row{}, counts: map[string]*fsm.Counts{},
	}
}

// row returns a row of the table, or nil if the table has none. It returns false if the ID is not in the cache.
func (c *rowCache) row(id onced.ID) (*fsm.Row, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cached := c.rows
	if id.Scope == fsm.OrderScope {
		cached = c.orders
	}
	row, ok := cached[id]
	return row, ok
}

// value returns a value of the table, or nil if it is not in the cache.
func (c *rowCache) value(id onced.ID) *fsm.Value {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.values[id]
}

// countsOf returns the counts of a tenant, or nil if they are not in the cache.
func (c *rowCache) countsOf(tenant string) *fsm.Counts {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.counts[tenant]
}

// update applies a committed transaction to the cache.
func (c *rowCache) update(rows []*txRow, values []*txValue, counts []*txCounts) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range rows {
		if r.id.Scope == fsm.OrderScope {
			keep(c.orders, r.id, r.row, true)
		} else {
			keep(c.rows, r.id, r.row, r.row.IsOpen())
		}
	}
	for _, v := range values {
		keep(c.values, v.id, v.value, v.value != nil && len(v.value.Data) <= maxCachedValue)
	}
	for _, n := range counts {
		keep(c.counts, n.tenant, new(n.counts), true)
	}
}

// keep adds an item to a part of the cache, or removes it.
func keep[K comparable, T any](cached map[K]*T, id K, item *T, ok bool) {
	if !ok {
		delete(cached, id)
		return
	}
	if len(cached) >= maxCachedRows {
		clear(cached)
	}
	cached[id] = item
}

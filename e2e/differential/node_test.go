//go:build e2e

package differential

import (
	"cmp"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/protobuf/proto"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/store"
)

// node applies entries to a store, and writes the transcript.
type node struct {
	t     *testing.T
	fs    vfs.FS
	path  string
	dir   *store.Dir
	table *store.Table
	index uint64
	entry *command.Entry // the latest one
	line  []byte
	emit  func(line []byte)
}

func openStore(t *testing.T, fs vfs.FS, path string) *store.Dir {
	dir, err := store.Open(path, store.Options{FS: fs, CacheBytes: 1 << 20, Fatal: func(err error) { panic(err) }})
	must(t, err)
	return dir
}

// openNode opens a copy of a data directory in memory. The store can create a directory only on disk.
func openNode(t *testing.T, path string, emit func([]byte)) *node {
	n := &node{t: t, fs: vfs.NewMem(), path: path, emit: emit}
	_, err := vfs.Clone(vfs.Default, n.fs, path, path)
	must(t, err)
	n.dir = openStore(t, n.fs, path)
	n.table = n.dir.Table()
	return n
}

// close closes the store, and adds all its keys and values to the transcript, including those of its indexes.
func (n *node) close() {
	path := filepath.Join(n.path, n.table.Generation())
	must(n.t, n.dir.Close())
	db, err := pebble.Open(path, &pebble.Options{FS: n.fs, ReadOnly: true, Logger: quietLogger{pebble.DefaultLogger}})
	must(n.t, err)
	keys, err := db.NewIter(nil)
	must(n.t, err)
	for keys.First(); keys.Valid(); keys.Next() {
		n.note("in the store", keys.Key(), keys.Value())
	}
	n.note("end of the store")
	must(n.t, errors.Join(keys.Close(), db.Close()))
}

type quietLogger struct{ pebble.Logger }

func (quietLogger) Infof(string, ...any) {}

// row returns an empty row if the key has none.
func (n *node) row(id onced.ID) *fsm.Row {
	row, err := n.table.Begin().Row(id)
	must(n.t, err)
	return cmp.Or(row, &noRow)
}

var noRow = fsm.Row{Extra: &fsm.Extra{}}

func extra(r *fsm.Row) *fsm.Extra { return cmp.Or(r.Extra, noRow.Extra) }

// apply applies and commits an entry.
func (n *node) apply(e *command.Entry) []fsm.Result {
	n.index, n.entry = n.index+1, e
	data, err := proto.Marshal(e)
	must(n.t, err)
	n.note("entry", data)
	e, err = fsm.DecodeEntry(data)
	must(n.t, err)
	if n.index%4 == 0 {
		n.tryFailures(e)
	}
	tx := &recordingTx{n.table.Begin(), map[string][]any{}}
	before := tx.Meta()
	results, err := fsm.Apply(tx, n.index, e)
	must(n.t, err)
	for i, r := range results {
		n.noteResult(e.Commands[i], r)
	}
	for _, key := range slices.Sorted(maps.Keys(tx.writes)) {
		n.note("stored", key, tx.writes[key])
	}
	n.note("counts", all(tx.Counts("t0")), all(tx.Counts("t1")))
	n.note("rows whose waiters wake", tx.Touched())
	meta := tx.Meta()
	if meta.Routes == before.Routes {
		meta.Routes = nil
	}
	if meta.APITokens == before.APITokens {
		meta.APITokens = nil
	}
	n.note("Meta, whose History covers each write in its order", meta)
	must(n.t, tx.Commit(n.index, 1))
	return results
}

// noteResult adds a result, also as the caller of a follower receives it.
func (n *node) noteResult(c *command.Command, r fsm.Result) {
	n.note("result", r.Outcome.String(), r)
	encoded := fsm.EncodeResult(r)
	r, err := fsm.DecodeResult(encoded)
	n.note("EncodeResult", encoded, err)
	switch id := (onced.ID{Key: "k"}); {
	case c.GetReserve() != nil || c.GetAsk() != nil:
		granted, err := fsm.ReserveResult(id, r)
		n.note("ReserveResult", all(granted, err))
	case c.GetImport() != nil:
		n.note("ImportResult", all(fsm.ImportResult(r)))
	case c.GetWriteValues() != nil:
		n.note("ValueResults", all(fsm.ValueResults(r, len(c.GetWriteValues().Writes))))
	default:
		n.note("RecordResult", all(fsm.RecordResult(id, r)))
	}
}

// tryFailures applies an entry without a commit: once when no tokens are left, and once for each read, which then fails.
// Releases may differ in their reads, so those errors are not part of the transcript.
func (n *node) tryFailures(e *command.Entry) {
	tx, meta := n.table.Begin(), n.table.Meta()
	meta.LastToken = uint64(onced.MaxToken)
	tx.PutMeta(meta)
	_, err := fsm.Apply(tx, n.index, e)
	n.note("without tokens", err)
	for reads := range 40 {
		tx := &failingTx{n.table.Begin(), reads}
		if _, err := fsm.Apply(tx, n.index, e); tx.reads >= 0 {
			return
		} else if !errors.Is(err, errRead) {
			n.t.Fatalf("read %d failed, but Apply returned %v", reads+1, err)
		}
	}
}

// recordingTx keeps the last write of each item.
type recordingTx struct {
	*store.Tx
	writes map[string][]any
}

func nameOf(id onced.ID) string { return id.Tenant + "/" + id.Scope + "/" + string(id.Key) }

func (tx *recordingTx) PutRow(id onced.ID, old, row *fsm.Row) {
	var stored []any
	if row != nil {
		stored = all(row, row.Due(), row.Append(nil))
	}
	tx.writes["row "+nameOf(id)] = stored
	tx.Tx.PutRow(id, old, row)
}

func (tx *recordingTx) PutCancel(id onced.ID, owner string, old, until int64) {
	tx.writes["cancel "+nameOf(id)+" "+owner] = all(until)
	tx.Tx.PutCancel(id, owner, old, until)
}

func (tx *recordingTx) PutValue(id onced.ID, old, v *fsm.Value) {
	tx.writes["value "+nameOf(id)] = all(v)
	tx.Tx.PutValue(id, old, v)
}

func (tx *recordingTx) PutSession(name string, s *fsm.Session, lane int) {
	tx.writes["session "+name] = all(s)
	tx.Tx.PutSession(name, s, lane)
}

func (tx *recordingTx) PutDecision(item fsm.DueItem, d *admin.Decision) {
	tx.writes["decision "+strconv.FormatUint(item.Decision, 10)] = all(item, d)
	tx.Tx.PutDecision(item, d)
}

// failingTx fails one read.
type failingTx struct {
	fsm.Tx
	reads int // that succeed before it
}

var errRead = errors.New("the read failed")

func read[K, V any](tx *failingTx, get func(K) (V, error), key K) (none V, _ error) {
	if tx.reads--; tx.reads == -1 {
		return none, errRead
	}
	return get(key)
}

func (tx *failingTx) Row(id onced.ID) (*fsm.Row, error)         { return read(tx, tx.Tx.Row, id) }
func (tx *failingTx) Value(id onced.ID) (*fsm.Value, error)     { return read(tx, tx.Tx.Value, id) }
func (tx *failingTx) Counts(tenant string) (fsm.Counts, error)  { return read(tx, tx.Tx.Counts, tenant) }
func (tx *failingTx) Session(name string) (*fsm.Session, error) { return read(tx, tx.Tx.Session, name) }

func (tx *failingTx) CanceledUntil(id onced.ID, owner string) (int64, error) {
	return read(tx, func(id onced.ID) (int64, error) { return tx.Tx.CanceledUntil(id, owner) }, id)
}

func (tx *failingTx) Due(now int64, limit int) ([]fsm.DueItem, error) {
	return read(tx, func(now int64) ([]fsm.DueItem, error) { return tx.Tx.Due(now, limit) }, now)
}

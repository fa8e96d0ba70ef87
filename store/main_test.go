package store

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"go.uber.org/goleak"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/crypt"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m)
}

// fatalErrors collects the errors that Options.Fatal receives.
type fatalErrors struct {
	mu   sync.Mutex
	errs []error
}

func (d *fatalErrors) fatal(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.errs = append(d.errs, err)
}

func (d *fatalErrors) all() []error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return append([]error(nil), d.errs...)
}

// noFatal returns an Options.Fatal that fails the test.
func noFatal(t testing.TB) func(error) {
	return func(err error) { t.Errorf("Fatal was called: %v", err) }
}

// openMem opens everything except Raft's term and vote on a file system in memory.
func openMem(t testing.TB, fs vfs.FS, fatal func(error), keys ...*crypt.Key) (*Dir, error) {
	t.Helper()
	if err := fs.MkdirAll("data", 0o700); err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	d := &Dir{files: newFiles(fs, "data", newGuard(time.Minute, fatal)), log: log, segmentSize: 64 << 10}
	d.files.crypt.SetRing(keys)
	root, err := fs.OpenDir("/")
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(root.Sync(), root.Close()); err != nil {
		t.Fatal(err)
	}
	if err := d.openFiles(dbOptions{1 << 20, 256 << 10, log}); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

func mustOpenMem(t testing.TB, fs vfs.FS) *Dir {
	t.Helper()
	d, err := openMem(t, fs, noFatal(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { mustClose(t, d) })
	return d
}

func mustOpen(t testing.TB, path string) *Dir {
	t.Helper()
	d, err := Open(path, Options{Fatal: noFatal(t), CacheBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { mustClose(t, d) })
	return d
}

// mustSetTerm writes a term, as Raft does before its first entry.
func mustSetTerm(t testing.TB, d *Dir, term uint64) {
	t.Helper()
	if err := d.Stable().SetUint64([]byte(currentTermKey), term); err != nil {
		t.Fatal(err)
	}
}

func mustStore(t testing.TB, d *Dir, entries []*raft.Log) {
	t.Helper()
	if err := d.Logs().StoreLogs(entries); err != nil {
		t.Fatal(err)
	}
}

func mustClose(t testing.TB, d *Dir) {
	t.Helper()
	if err := d.Close(); err != nil {
		t.Errorf("closing: %v", err)
	}
}

func id(tenant, scope, key string) onced.ID {
	return onced.ID{Tenant: tenant, Scope: scope, Key: onced.Key(key)}
}

func running(token uint64) *fsm.Row {
	return &fsm.Row{Phase: fsm.PhaseRunning, Attempt: 1, Token: token, Owner: "o", Lease: 30_000, Retention: 1000, CreatedAt: 100, LeaseUntil: 30_100}
}

// encodedResponse has the status 100 and the body "body".
const encodedResponse = "\x01\x00\x64\x00\x04body\x00"

func completed(token uint64, at int64, body string) *fsm.Row {
	return &fsm.Row{Phase: fsm.PhaseCompleted, Attempt: 1, Token: token, Owner: "o", Retention: 1000, CreatedAt: 100, CompletedAt: at, Response: []byte(body)}
}

func fmtKey(n uint64) string { return fmt.Sprintf("key-%d", n) }

func keyOf(entry uint64) onced.ID { return id("t", "", fmtKey(entry)) }

// commit runs put in a transaction, and commits it.
func commit(t testing.TB, table *Table, index uint64, put func(tx *Tx)) {
	t.Helper()
	tx := table.Begin()
	put(tx)
	if err := tx.Commit(index, 1); err != nil {
		t.Fatal(err)
	}
}

// fill commits the entries from first to last. Each has one completed record, and a decision about it.
func fill(t testing.TB, table *Table, first, last uint64) {
	t.Helper()
	for i := first; i <= last; i++ {
		commit(t, table, i, func(tx *Tx) {
			tx.PutRow(keyOf(i), nil, completed(i, int64(i), encodedResponse))
			tx.PutDecision(fsm.DueItem{At: 1 << 60, Decision: i, ID: keyOf(i)}, &admin.Decision{ID: keyOf(i), Reason: "r"})
			m := tx.Meta()
			m.LastToken, m.Clock = i, int64(i)
			tx.PutMeta(m)
		})
	}
}

// checkFilled verifies that the table has exactly the records that fill writes up to the applied index.
func checkFilled(t testing.TB, table *Table, last uint64) {
	t.Helper()
	applied := table.Applied()
	if got := table.Meta().LastToken; got != applied {
		t.Errorf("the applied index is %d, but the last token is %d, from another batch", applied, got)
	}
	for i := uint64(1); i <= last; i++ {
		row, err := table.Row(keyOf(i))
		if err != nil {
			t.Fatal(err)
		}
		if (row != nil) != (i <= applied) {
			t.Errorf("the applied index is %d, but row %d exists: %v", applied, i, row != nil)
		}
	}
}

// checkDecisions verifies that the table has exactly the decisions that fill writes up to last.
func checkDecisions(t testing.TB, table *Table, last uint64) {
	t.Helper()
	page, err := table.Decisions(DecisionQuery{Limit: int(last) + 1})
	if err != nil || len(page.Decisions) != int(last) || page.Decisions[0] != (admin.Decision{ID: keyOf(last), Reason: "r"}) {
		t.Errorf("got %d decisions, %v, want %d", len(page.Decisions), err, last)
	}
}

// due returns up to limit items that are due by now.
func (t *Table) due(now int64, limit int) ([]fsm.DueItem, error) {
	tx := t.Begin()
	defer tx.Close()
	return tx.Due(now, limit)
}

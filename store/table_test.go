package store

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/lab/faultfs"
)

func TestTxSeesItsWritesAndTheTableOnlyAfterCommit(t *testing.T) {
	d := mustOpenMem(t, vfs.NewMem())
	a := id("t", "s", "a")
	tx := d.Table().Begin()
	if row, err := tx.Row(a); row != nil || err != nil {
		t.Fatalf("Row of nothing = %v, %v", row, err)
	}
	first, second := running(1), completed(1, 500, "x")
	tx.PutRow(a, nil, first)
	tx.PutRow(a, first, second)
	tx.PutCounts("t", fsm.Counts{Keys: 1})
	tx.PutCancel(a, "owner", 0, 70)
	tx.PutMeta(fsm.Meta{Clock: 9, Lag: -70, LastToken: 1, ClusterID: "c", History: 1 << 63, MarkIndex: 3, MarkHistory: 4})
	if row, _ := tx.Row(a); row != second {
		t.Errorf("the transaction does not see its own row: %v", row)
	}
	if until, _ := tx.CanceledUntil(a, "owner"); until != 70 {
		t.Errorf("the transaction does not see its own cancel: %d", until)
	}
	if row, _ := d.Table().Row(a); row != nil {
		t.Errorf("the table shows a row before Commit: %v", row)
	}
	if err := tx.Commit(7, 2); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]onced.ID{a}, tx.Touched()); diff != "" {
		t.Errorf("Touched: %s", diff)
	}
	row, err := d.Table().Row(a)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(second, row); diff != "" {
		t.Errorf("the row after Commit: %s", diff)
	}
	if d.Table().Applied() != 7 || d.Table().AppliedTerm() != 2 || d.Table().Meta().ClusterID != "c" || d.Table().Meta().History != 1<<63 {
		t.Errorf("state after Commit: %+v", d.Table().state.Load())
	}
	if c, _ := d.Table().Counts("t"); c.Keys != 1 {
		t.Errorf("counts after Commit: %+v", c)
	}
	if until, _ := d.Table().Begin().CanceledUntil(a, "owner"); until != 70 {
		t.Errorf("cancel after Commit: %d", until)
	}
}

func TestDueIsInOrderAndRefusedAfterWrites(t *testing.T) {
	d := mustOpenMem(t, vfs.NewMem())
	ids := []onced.ID{id("t", "", "b"), id("t", "", "a"), id("s", "z", "a"), id("t", "", "ab")}
	commit(t, d.Table(), 1, func(tx *Tx) {
		for _, i := range ids {
			tx.PutRow(i, nil, completed(1, 500, "")) // due at 1500
		}
		tx.PutCancel(ids[1], "me", 0, 1500)
		tx.PutCancel(ids[1], "early", 0, 20)
		tx.PutRow(id("t", "", "later"), nil, completed(1, 501, ""))
		tx.PutRow(id("t", "", "hold"), nil, running(3)) // never due
	})
	want := []fsm.DueItem{
		{At: 20, ID: ids[1], Owner: "early"}, {At: 1500, ID: ids[2]}, {At: 1500, ID: ids[1]}, {At: 1500, ID: ids[1], Owner: "me"}, {At: 1500, ID: ids[3]}, {At: 1500, ID: ids[0]},
	}
	tx := d.Table().Begin()
	for _, limit := range []int{0, 1, 6, 100} {
		got, err := tx.Due(1500, limit)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want[:min(limit, len(want))], got, cmp.Transformer("nil", func(s []fsm.DueItem) string { return fmt.Sprint(s) })); diff != "" {
			t.Errorf("limit %d: %s", limit, diff)
		}
	}
	if at, ok, err := d.Table().NextDue(); at != 20 || !ok || err != nil {
		t.Errorf("NextDue = %d, %v, %v", at, ok, err)
	}
	tx.PutCancel(ids[1], "early", 20, 0)
	if _, err := tx.Due(1500, 1); err == nil {
		t.Error("Due succeeded after a write")
	}
	if err := tx.Commit(2, 1); err != nil {
		t.Fatal(err)
	}
	if at, _, _ := d.Table().NextDue(); at != 1500 {
		t.Errorf("NextDue after the first was forgotten = %d", at)
	}
	// The floor must be lowered for an earlier item.
	if items, _ := d.Table().Begin().Due(1400, 10); len(items) != 0 {
		t.Errorf("due before 1400: %v", items)
	}
	commit(t, d.Table(), 3, func(tx *Tx) { tx.PutCancel(ids[0], "new", 0, 30) })
	if at, _, _ := d.Table().NextDue(); at != 30 {
		t.Errorf("NextDue after an earlier item was put = %d", at)
	}
}

func TestCommitRefuses(t *testing.T) {
	d := mustOpenMem(t, vfs.NewMem())
	fill(t, d.Table(), 1, 3)
	for name, tc := range map[string]struct {
		index uint64
		put   func(*Tx)
		want  string
	}{
		"an index that is in":    {3, func(*Tx) {}, "the table already has entry 3"},
		"a zero byte in a key":   {4, func(tx *Tx) { tx.PutRow(id("t", "", "a\x00b"), nil, running(1)) }, "invalid ID"},
		"no tenant":              {4, func(tx *Tx) { tx.PutRow(id("", "", "a"), nil, running(1)) }, "invalid ID"},
		"a cancel of no one":     {4, func(tx *Tx) { tx.PutCancel(id("t", "", "a"), "", 0, 5) }, "has no owner"},
		"a zero byte in a scope": {4, func(tx *Tx) { tx.PutCancel(id("t", "\x00", "a"), "o", 0, 5) }, "invalid ID"},
	} {
		tx := d.Table().Begin()
		tc.put(tx)
		if err := tx.Commit(tc.index, 1); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: %v, expected %q", name, err, tc.want)
		}
	}
	checkFilled(t, d.Table(), 4)
}

// model represents the table as maps.
type model struct {
	rows    map[onced.ID]*fsm.Row
	cancels map[txOwner]int64
	counts  map[string]fsm.Counts
}

func (m model) due() []fsm.DueItem {
	var items []fsm.DueItem
	for id, row := range m.rows {
		if at := row.Due(); at != 0 {
			items = append(items, fsm.DueItem{At: at, ID: id})
		}
	}
	for c, until := range m.cancels {
		items = append(items, fsm.DueItem{At: until, ID: c.id, Owner: c.owner})
	}
	slices.SortFunc(items, func(a, b fsm.DueItem) int {
		if a.At != b.At {
			return int(a.At - b.At)
		}
		return slices.Compare([]string{a.ID.Tenant, a.ID.Scope, string(a.ID.Key), a.Owner}, []string{b.ID.Tenant, b.ID.Scope, string(b.ID.Key), b.Owner})
	})
	return items
}

func (m model) ids(tenant string, take func(onced.ID, *fsm.Row) bool) []onced.ID {
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(m.rows)), func(id onced.ID) bool {
		return tenant != "" && id.Tenant != tenant || !take(id, m.rows[id])
	})
	slices.SortFunc(ids, func(a, b onced.ID) int {
		return slices.Compare([]string{a.Tenant, a.Scope, string(a.Key)}, []string{b.Tenant, b.Scope, string(b.Key)})
	})
	return ids
}

func listAll(t rapid.TB, table *Table, q ListQuery) []onced.ID {
	var got []onced.ID
	for range 200 {
		page, err := table.List(q)
		if err != nil {
			t.Fatal(err)
		}
		if len(page.Rows) > q.Limit {
			t.Fatalf("a page of %d rows, the limit is %d", len(page.Rows), q.Limit)
		}
		for _, r := range page.Rows {
			got = append(got, r.ID)
		}
		if !page.More {
			return got
		}
		q.After = page.Next
	}
	t.Fatalf("List does not end: %+v", q)
	return nil
}

// TestListAll reads several pages.
func TestListAll(t *testing.T) {
	d, err := openMem(t, vfs.NewMem(), noFatal(t))
	if err != nil {
		t.Fatal(err)
	}
	defer mustClose(t, d)
	const records = 1100
	fill(t, d.Table(), 1, records)
	ids := map[onced.ID]bool{}
	err = d.Table().ListAll(ListQuery{}, func(r ListRow) error {
		if ids[r.ID] {
			return fmt.Errorf("%q is listed twice", r.ID)
		}
		ids[r.ID] = true
		return nil
	})
	if err != nil || len(ids) != records {
		t.Errorf("listed %d records, error %v; expected %d", len(ids), err, records)
	}
}

// TestCrashLeavesAConsistentTable simulates a power loss at a random time. Afterward, the table must be in the state
// of a single applied index, and must not be behind the last Flush.
func TestCrashLeavesAConsistentTable(t *testing.T) {
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 1))
			fs := vfs.NewCrashableMem()
			d := mustOpenMem(t, fs)
			var flushed uint64
			const entries = 60
			crashAt := 1 + rng.Uint64N(entries)
			var after *vfs.MemFS
			for i := uint64(1); i <= entries; i++ {
				commit(t, d.Table(), i, func(tx *Tx) {
					tx.PutRow(id("t", "", fmt.Sprintf("key-%d", i)), nil, completed(i, int64(i), "body"))
					size := 1 << 10
					if rng.IntN(8) == 0 {
						size = 200 << 10 // more than half a memtable, which Pebble handles differently
					}
					tx.PutRow(id("t", "big", "same"), nil, completed(i, int64(i), strings.Repeat("x", size)))
					m := tx.Meta()
					m.LastToken = i
					tx.PutMeta(m)
				})
				if rng.IntN(10) == 0 {
					if err := d.Table().Flush(); err != nil {
						t.Fatal(err)
					}
					flushed = i
				}
				if i == crashAt {
					after = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: int(seed%3) * 40, RNG: rng})
					break
				}
			}
			again := mustOpenMem(t, after)
			if got := again.Table().Applied(); got < flushed || got > crashAt {
				t.Errorf("after the crash the table is at %d; %d was flushed, %d committed", got, flushed, crashAt)
			}
			checkFilled(t, again.Table(), entries)
			if row, _ := again.Table().Row(id("t", "big", "same")); row != nil && row.Token != again.Table().Applied() {
				t.Errorf("the large row is from entry %d, but the applied index is %d", row.Token, again.Table().Applied())
			}
		})
	}
}

// TestConcurrentUse reads from a table during commits, snapshots, backups, and restores.
func TestConcurrentUse(t *testing.T) {
	stream := sourceStream(t)
	d := mustOpenMem(t, vfs.NewMem())
	table := d.Table()
	fill(t, table, 1, 1)
	done := make(chan struct{})
	var wg sync.WaitGroup
	reader := func(read func() error) {
		wg.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				if err := read(); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	reader(func() error {
		// The table must have the row of the entry at Applied.
		applied := table.Applied()
		row, err := table.Row(keyOf(applied))
		if err == nil && row == nil {
			t.Errorf("the table is at %d, but that row is missing", applied)
		}
		return err
	})
	reader(func() error {
		_, err := table.List(ListQuery{Tenant: "t", Limit: 10})
		return err
	})
	reader(func() error {
		return table.ListAll(ListQuery{Open: true}, func(ListRow) error { _, err := table.Counts("t"); return err })
	})
	reader(func() error { _, _, err := table.NextDue(); table.Metrics(); return err })
	reader(func() error { return backUp(table) })
	reader(func() error {
		// Raft creates a snapshot between two commits, and persists it during the following ones.
		sink, err := d.Snapshots().Create(1, table.Applied(), 1, oneServer, 1, nil)
		if err != nil {
			return err
		}
		return table.Snapshot().Persist(sink)
	})
	for i := uint64(2); i <= 600; i++ {
		if i == 40 || i == 45 { // a snapshot with index 40 and the content of 50
			if err := install(d, 40, 1, stream); err != nil {
				t.Fatal(err)
			}
		}
		if i <= table.Applied() {
			continue
		}
		fill(t, table, i, i)
	}
	close(done)
	wg.Wait()
	checkFilled(t, table, 601)
}

func backUp(table *Table) error {
	b, err := table.OpenBackup()
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, b)
	return errors.Join(err, b.Close())
}

func TestTableThatCannotBeFlushedIsFatal(t *testing.T) {
	var failing atomic.Bool
	disk := faultfs.New(vfs.NewMem(), func(op faultfs.Op) error {
		if failing.Load() && strings.HasSuffix(op.Path, ".sst") && faultfs.IsSync(op) {
			return errPowerLost
		}
		return nil
	})
	dead := make(chan error, 9) // called on another goroutine
	d, err := openMem(t, disk, func(err error) { dead <- err })
	if err != nil {
		t.Fatal(err)
	}
	fill(t, d.Table(), 1, 3)
	failing.Store(true)
	if _, err := take(d, 3, 1); !errors.Is(err, errPowerLost) {
		t.Errorf("a snapshot of a table that cannot be flushed: %v", err)
	}
	if err := <-dead; !errors.Is(err, errPowerLost) {
		t.Errorf("Fatal got %v", err)
	}
	if metas, _ := d.Snapshots().List(); len(metas) != 0 {
		t.Errorf("the failed snapshot is listed: %v", metas)
	}
	if err := d.Table().Begin().Commit(4, 1); err == nil {
		t.Error("a batch was committed after the failure")
	}
	_ = d.Close()
	if len(dead) > 0 {
		t.Errorf("Fatal was called again: %v", <-dead)
	}
}

// TestNextDueFollowsAnItemThatMoves moves the only item back and forth. NextDue must always find it.
func TestNextDueFollowsAnItemThatMoves(t *testing.T) {
	const early, late = 500, 1000
	d := mustOpenMem(t, vfs.NewMem())
	item := keyOf(1)
	commit(t, d.Table(), 1, func(tx *Tx) { tx.PutCancel(item, "o", 0, late) })
	done := make(chan struct{})
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				if at, ok, err := d.Table().NextDue(); err != nil || !ok || at != early && at != late {
					t.Errorf("NextDue = %d, %v, %v", at, ok, err)
					return
				}
			}
		})
	}
	for i := uint64(2); i <= 2000; i += 2 {
		if _, err := d.Table().Begin().Due(late-1, 1); err != nil { // raises dueFloor
			t.Fatal(err)
		}
		commit(t, d.Table(), i, func(tx *Tx) { tx.PutCancel(item, "o", late, early) })
		commit(t, d.Table(), i+1, func(tx *Tx) { tx.PutCancel(item, "o", early, late) })
	}
	close(done)
	wg.Wait()
}

// TestCachedRows verifies which rows are in the cache, and for how long. TestTableModel verifies that the cache
// matches the table.
func TestCachedRows(t *testing.T) {
	d := mustOpenMem(t, vfs.NewMem())
	defer mustClose(t, d)
	a := id("t", "s", "a")
	row, end := running(1), completed(1, 500, "x")
	tx := d.Table().Begin()
	tx.PutRow(a, nil, row)
	if got, ok := d.table.db.cache.row(a); ok {
		t.Errorf("the cache has the row before Commit: %v", got)
	}
	if err := tx.Commit(1, 1); err != nil {
		t.Fatal(err)
	}
	if got, _ := d.table.db.cache.row(a); got != row {
		t.Errorf("the cached row is %v, expected the committed one", got)
	}
	commit(t, d.Table(), 2, func(tx *Tx) {
		if old, err := tx.Row(a); old != row || err != nil {
			t.Errorf("the row is %p, %v; expected the cached one, %p", old, err, row)
		}
		tx.PutRow(a, row, end)
	})
	if got, ok := d.table.db.cache.row(a); ok {
		t.Errorf("the cache has a settled row: %v", got)
	}
	for i := range uint64(maxCachedRows + 10) {
		commit(t, d.Table(), i+3, func(tx *Tx) { tx.PutRow(keyOf(i), nil, running(i)) })
		if n := len(d.table.db.cache.rows); n > maxCachedRows {
			t.Fatalf("the cache has %d rows, expected at most %d", n, maxCachedRows)
		}
	}
	if n := len(d.table.db.cache.rows); n != 10 {
		t.Errorf("the cache has %d rows after it was full, expected 10", n)
	}
}

// TestCachedOrders verifies that a transaction gets the latest row of an order, or its absence, without reading the table.
func TestCachedOrders(t *testing.T) {
	d := mustOpenMem(t, vfs.NewMem())
	defer mustClose(t, d)
	order := id("t", fsm.OrderScope, "a")
	question := func(token uint64) *fsm.Row {
		return &fsm.Row{Phase: fsm.PhaseFree, Extra: &fsm.Extra{Asked: fsm.Asked{Token: token, Until: 500}}}
	}
	var old *fsm.Row
	for i, row := range []*fsm.Row{question(1), question(2), nil, question(3)} {
		commit(t, d.Table(), uint64(i+1), func(tx *Tx) { tx.PutRow(order, old, row) })
		if err := d.table.db.Set(rowKey(nil, order), []byte("unreadable"), pebble.NoSync); err != nil {
			t.Fatal(err)
		}
		if got, err := d.Table().Begin().Row(order); got != row || err != nil {
			t.Errorf("after write %d, the row is %v, %v; expected %v", i+1, got, err, row)
		}
		old = row
	}
	last := question(4)
	commit(t, d.Table(), 5, func(tx *Tx) {
		tx.PutRow(order, old, last)
		for i := range maxCachedRows {
			tx.PutRow(id("t", fsm.OrderScope, strconv.Itoa(i)), nil, question(5))
		}
	})
	if got, err := d.Table().Begin().Row(order); got == last || !cmp.Equal(got, last) || err != nil {
		t.Errorf("after the cache was full, the row is %v, %v; expected a copy of %v from the table", got, err, last)
	}
}

// TestCacheAfterRestore verifies that the cache of the old table is not used for the new one.
func TestCacheAfterRestore(t *testing.T) {
	source := mustOpenMem(t, vfs.NewMem())
	defer mustClose(t, source)
	a, b := id("t", "s", "a"), id("t", "s", "b")
	commit(t, source.Table(), 9, func(tx *Tx) {
		tx.PutRow(b, nil, running(9))
		tx.PutCancel(b, "o", 0, 70)
	})
	name, err := take(source, 9, 1)
	if err != nil {
		t.Fatal(err)
	}
	d := mustOpenMem(t, vfs.NewMem())
	defer mustClose(t, d)
	commit(t, d.Table(), 1, func(tx *Tx) { tx.PutRow(a, nil, running(1)) })
	if err := install(d, 9, 1, streamOf(t, source, name)); err != nil {
		t.Fatal(err)
	}
	tx := d.Table().Begin()
	defer tx.Close()
	if row, err := tx.Row(a); row != nil || err != nil {
		t.Errorf("a row of the old table: %v, %v", row, err)
	}
	if until, err := tx.CanceledUntil(b, "o"); until != 70 || err != nil {
		t.Errorf("a cancel of the new table: %d, %v", until, err)
	}
	if row, err := tx.Row(b); err != nil || row == nil || row.Phase != fsm.PhaseRunning {
		t.Errorf("a row of the new table: %v, %v", row, err)
	}
}

// TestCachedCounts verifies that a transaction sees the counts of the last commit, and not those of one that was dropped.
func TestCachedCounts(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	for i, want := range []fsm.Counts{{Keys: 1}, {Keys: 2}, {}} {
		commit(t, table, uint64(i+1), func(tx *Tx) { tx.PutCounts("t", want) })
		table.Begin().PutCounts("t", fsm.Counts{Keys: 99})
		if got, err := table.Begin().Counts("t"); got != want || err != nil || table.db.cache.countsOf("t") == nil {
			t.Errorf("Counts() = %+v, %v, want %+v from the cache", got, err, want)
		}
	}
}

func TestRoutesSurvive(t *testing.T) {
	path := t.TempDir()
	d, want := mustOpen(t, path), filled[fsm.Routes]()
	want.List[0].ID = want.List[0].Private + "/" + want.List[0].ID // The service is stored as a part of the digest.
	commit(t, d.Table(), 1, func(tx *Tx) { tx.PutMeta(fsm.Meta{RaisedLevel: fsm.RouteLevel, Routes: want}) })
	commit(t, d.Table(), 2, func(*Tx) {})
	successor := newCluster
	successor.Gap = routelist.GapRecover
	if _, err := d.CreateCluster(successor); err != nil {
		t.Fatal(err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	table := mustOpen(t, path).Table()
	if diff := cmp.Diff(&fsm.Routes{List: want.List, Losses: want.Losses, Gap: routelist.Gap{Cause: routelist.GapRecover}}, table.Meta().Routes); diff != "" {
		t.Error(diff)
	}
	if _, err := table.verify(noProgress{}); err != nil {
		t.Error(err)
	}
}

// TestDamagedSession verifies that a damaged session is an error, so that the node stops.
func TestDamagedSession(t *testing.T) {
	d, err := openMem(t, vfs.NewMem(), noFatal(t))
	if err != nil {
		t.Fatal(err)
	}
	defer mustClose(t, d)
	if err := d.Table().db.Set(sessionKey(nil, "s"), []byte{77}, pebble.NoSync); err != nil {
		t.Fatal(err)
	}
	if _, err := d.Table().Begin().Session("s"); !errors.Is(err, fsm.ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
}

// TestRecordSize limits the disk space of a completed record with a key like a UUID and a response of 300 bytes that
// hardly compress.
func TestRecordSize(t *testing.T) {
	const (
		records = 20_000
		each    = 100 // in one entry
		most    = 420 // bytes
	)
	d := mustOpen(t, t.TempDir())
	random := rand.NewChaCha8([32]byte{1})
	raw := make([]byte, 225)
	before := d.Table().Metrics().DiskBytes
	for entry := uint64(1); entry <= records/each; entry++ {
		commit(t, d.Table(), entry, func(tx *Tx) {
			for i := range uint64(each) {
				token := entry*each + i
				random.Read(raw) // never fails
				key := id("tenant", "", fmt.Sprintf("%08x-%027d", random.Uint64()&0xffffffff, token))
				row := completed(token, int64(token), base64.StdEncoding.EncodeToString(raw))
				row.Fingerprint, row.Owner = "0123456789abcdef0123456789abcdef", "0123456789abcdef01234567"
				tx.PutRow(key, nil, row)
			}
			m := tx.Meta()
			m.LastToken, m.Clock = entry*each+each, int64(entry)
			tx.PutMeta(m)
		})
	}
	if err := d.Table().Flush(); err != nil {
		t.Fatal(err)
	}
	got := float64(d.Table().Metrics().DiskBytes-before) / records
	t.Logf("%.0f bytes for each record", got)
	if got > most {
		t.Errorf("a completed record takes %.0f bytes on disk, expected at most %d", got, most)
	}
	if got < 200 {
		t.Errorf("a completed record takes %.0f bytes on disk, less than its content", got)
	}
}

func TestDueKeepsOnlyTheDataOfLiveValues(t *testing.T) {
	table, data := mustOpenMem(t, vfs.NewMem()).Table(), make([]byte, 2*maxCachedValue)
	expired, extended := id("t", "0", "expired"), id("t", "0", "extended")
	commit(t, table, 1, func(tx *Tx) {
		raise(tx)
		tx.PutValue(expired, nil, &fsm.Value{Data: data, DueAt: 10, ExpiresAt: 10})
		tx.PutValue(extended, nil, &fsm.Value{Data: data, DueAt: 10, ExpiresAt: 11})
	})
	tx := table.Begin()
	if items, err := tx.Due(10, 2); len(items) != 2 || err != nil {
		t.Fatal(items, err)
	}
	for key, want := range map[onced.ID]int{expired: 0, extended: len(data)} {
		if v, err := tx.Value(key); err != nil || len(v.Data) != want {
			t.Errorf("%s: got %+v, %v, want %d bytes", key.Key, v, err, want)
		}
	}
}

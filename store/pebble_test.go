package store

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"math"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/lab/testenv"
)

// TestFileEndFollowsStart checks what Pebble requires: a file ends after its first key.
func TestFileEndFollowsStart(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		times := rapid.OneOf(rapid.Int64(), rapid.SampledFrom([]int64{math.MinInt64, 0, math.MaxInt64}))
		start := appendTime(nil, rapid.ByteRange('a', 'e').Draw(rt, "space"), times.Draw(rt, "at"))
		start = append(start, 0xff)[:rapid.IntRange(1, timeKeyBytes+1).Draw(rt, "length")]
		if end := fileEnd(start, times.Draw(rt, "now")); end != nil && bytes.Compare(end, start) <= 0 {
			rt.Fatalf("a file from %q ends at %q", start, end)
		}
	})
}

// TestFlushSeparatesRetentions checks that no file spans the rows of two retentions, or rows and their pointers.
func TestFlushSeparatesRetentions(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	const day = 86_400_000
	commit(t, table, 1, func(tx *Tx) {
		tx.PutMeta(fsm.Meta{RaisedLevel: layoutLevel, Clock: 50 * day})
		for n, retention := range []int64{day, day + 1, 30 * day, 30*day + 1} {
			row := completed(1, 50*day, encodedResponse)
			row.Retention = retention
			tx.PutRow(keyOf(uint64(n)), nil, row)
		}
	})
	if err := table.Flush(); err != nil {
		t.Fatal(err)
	}
	if files := table.db.Metrics().Total().TablesCount; files != 3 {
		t.Errorf("the table has %d files, expected one for each retention and one for the rest", files)
	}
}

// TestFlushSeparatesDeletedRange checks that new rows do not share a file with a deleted range. That file would overlap all
// rows in between.
func TestFlushSeparatesDeletedRange(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	const now = 1 << 40
	table.writer.removed = dropAfter
	table.db.dueFloor = now
	commit(t, table, 1, func(tx *Tx) {
		tx.PutMeta(fsm.Meta{RaisedLevel: layoutLevel, Clock: now})
		tx.PutRow(keyOf(1), nil, largeRow(1, now, "x"))
	})
	if err := table.Flush(); err != nil {
		t.Fatal(err)
	}
	levels, err := table.db.SSTables()
	if err != nil {
		t.Fatal(err)
	}
	var starts []string
	for _, file := range slices.Concat(levels...) {
		if first := file.Smallest.UserKey; len(first) >= timeKeyBytes && first[0] <= spaceDue && decodeTime(first) > now {
			starts = append(starts, string(first[0]))
		}
	}
	if slices.Sort(starts); !slices.Equal(starts, []string{"b", "d"}) {
		t.Errorf("files begin with the new row in the spaces %q, expected b and d", starts)
	}
}

// TestDropPastKeepsWhatIsLeft expires enough rows for a range to be deleted, but not all that are due.
func TestDropPastKeepsWhatIsLeft(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	const rows, late = dropAfter + 10, dropAfter + 11
	commit(t, table, 1, func(tx *Tx) {
		tx.PutMeta(fsm.Meta{RaisedLevel: layoutLevel, Clock: 1 << 40})
		for n := range uint64(rows) {
			tx.PutRow(keyOf(n), nil, largeRow(n, int64(n/4), "x"))
		}
	})
	expire := func(index uint64, limit int, then func(*Tx)) {
		commit(t, table, index, func(tx *Tx) {
			items, err := tx.Due(math.MaxInt64, limit)
			if err != nil {
				t.Fatal(err)
			}
			for _, item := range items {
				old, _ := tx.Row(item.ID)
				tx.PutRow(item.ID, old, nil)
			}
			then(tx)
		})
	}
	expire(2, dropAfter-3, func(*Tx) {})
	expire(3, 5, func(tx *Tx) { tx.PutRow(keyOf(late), nil, largeRow(late, 500, "x")) }) // It is due before those that were just removed.
	if table.writer.removed != 0 {
		t.Fatal("no range was deleted")
	}
	must(t, table.PurgeExpired(t.Context(), silent)) // It deletes another range.
	left := 0
	err := table.ListAll(ListQuery{}, func(ListRow) error { left++; return nil })
	if _, responses := countKeys(t, table); err != nil || left != 9 || responses != 9 {
		t.Errorf("%d rows and %d responses are left, %v; expected 9", left, responses, err)
	}
}

// TestDeletedRangeAfterOpen expects one file for each space. If the clock started at zero, fileEnd would create dozens.
func TestDeletedRangeAfterOpen(t *testing.T) {
	fs := vfs.NewMem()
	d := mustOpenMem(t, fs)
	commit(t, d.Table(), 1, func(tx *Tx) { tx.PutMeta(fsm.Meta{RaisedLevel: layoutLevel, Clock: 1 << 40}) })
	must(t, d.Table().Flush())
	mustClose(t, d)
	table := mustOpenMem(t, fs).Table()
	must(t, table.dropPast())
	must(t, table.Flush())
	if files := table.db.Metrics().Levels[0].TablesFlushed; files != 2 {
		t.Errorf("the flush wrote %d files, want 2", files)
	}
}

func TestMover(t *testing.T) {
	const flushes, now = 5, 1 << 40
	for _, c := range []struct {
		name        string
		rows        uint64 // in each flush
		apart       int64  // the time between the rows of two flushes
		clock       int64
		wantedMoves uint64
	}{
		{"rows in order", 30, 100, now, flushes - 1},
		{"files that overlap", 30, 1, now, 0},
		{"small files", 5, 100, now, 0},
		{"rows that are due", 30, 100, 2 * now, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				table, random := mustOpenMem(t, vfs.NewMem()).Table(), rand.NewChaCha8([32]byte{3})
				written := map[onced.ID]string{}
				for flush := range uint64(flushes) {
					commit(t, table, flush+1, func(tx *Tx) {
						tx.PutMeta(fsm.Meta{RaisedLevel: layoutLevel, Clock: c.clock})
						for n := range c.rows {
							body := make([]byte, 2*maxInlineResponse)
							random.Read(body)
							key := keyOf(flush*c.rows + n)
							tx.PutRow(key, nil, completed(1, now+int64(flush)*c.apart+int64(n), string(body)))
							written[key] = string(body)
						}
					})
					if err := table.Flush(); err != nil {
						t.Fatal(err)
					}
					synctest.Wait()
				}
				total := table.db.Metrics().Total()
				if total.TablesMoved != c.wantedMoves || total.TablesCompacted != 0 {
					t.Errorf("%d files were moved and %d rewritten, expected %d and 0", total.TablesMoved, total.TablesCompacted, c.wantedMoves)
				}
				for key, body := range written {
					if row, err := table.Row(key); err != nil || row == nil || string(row.Response) != body {
						t.Fatalf("the response of %q is not as it was written: %v", key, err)
					}
				}
			})
		})
	}
}

// TestWritesYield writes a file while another goroutine waits for the only processor.
func TestWritesYield(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	file, err := yieldingFS{FS: vfs.NewMem()}.Create("file", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	const writes = 1000
	var turns atomic.Int64
	var stop atomic.Bool
	done := make(chan struct{})
	go func() {
		defer close(done)
		for !stop.Load() {
			turns.Add(1)
			runtime.Gosched()
		}
	}()
	for range writes {
		if _, err := file.Write(make([]byte, 100)); err != nil {
			t.Fatal(err)
		}
	}
	got := turns.Load()
	stop.Store(true)
	<-done
	if got < writes/2 {
		t.Errorf("another goroutine ran %d times during %d writes, expected about once for each write", got, writes)
	}
}

// quotaFS reports its free space as the quota minus the size of the table's files.
type quotaFS struct {
	vfs.FS
	quota *atomic.Int64
}

func tableBytes(root string) (sum int64) {
	_ = filepath.Walk(root, func(path string, file fs.FileInfo, err error) error {
		if err == nil && filepath.Ext(path) == ".sst" { // Files vanish during the walk.
			sum += file.Size()
		}
		return nil
	})
	return sum
}

func (f quotaFS) GetDiskUsage(root string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: uint64(max(0, f.quota.Load()-tableBytes(root))), TotalBytes: 256 << 20}, nil
}

// TestExpiredRowsLeaveAFullDisk gives compactions far too little room to rewrite the rows that remain.
func TestExpiredRowsLeaveAFullDisk(t *testing.T) {
	for _, seed := range []uint64{0, 1, 2, 18, 22, 26} { // With the last three, Pebble picks only some of the deletions.
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) { expireOnFullDisk(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func expireOnFullDisk(t *testing.T, random *rand.Rand) {
	const (
		rowBytes  = 16 << 10
		perFlush  = 8
		room      = 2*slackBytes + 200<<10
		soon      = 100_000 // Rows expire within a second after one of these times.
		muchLater = 10 * soon
	)
	root, disk := t.TempDir(), quotaFS{vfs.Default, new(atomic.Int64)}
	disk.quota.Store(256 << 20)
	d, err := Open(root, Options{Fatal: noFatal(t), CacheBytes: 1 << 20, FS: disk})
	must(t, err)
	defer mustClose(t, d)
	table, body, noise := d.Table(), make([]byte, rowBytes), rand.NewChaCha8([32]byte{})
	flush := func(now int64, write func(*Tx)) {
		commit(t, table, table.Applied()+1, func(tx *Tx) {
			write(tx)
			tx.PutMeta(fsm.Meta{RaisedLevel: layoutLevel, Clock: now})
		})
		must(t, table.Flush())
		time.Sleep(time.Second) // Compactions take no virtual time.
	}

	expiring, remaining := 6+random.IntN(20), random.IntN(16)
	fullAfter := expiring + remaining - random.IntN(5)
	var rows uint64
	for n := range expiring + remaining {
		at := int64(soon)
		if n >= expiring {
			at = muchLater
		}
		if n >= fullAfter {
			disk.quota.Store(0)
		}
		flush(1, func(tx *Tx) {
			for range perFlush {
				rows++
				noise.Read(body)
				tx.PutRow(keyOf(rows), nil, completed(rows, at-random.Int64N(1000), string(body)))
			}
		})
	}
	disk.quota.Store(tableBytes(root) + room)
	d.files.ballast.isLow.Store(true)

	for now := int64(soon); now < soon+1000; {
		now += 200 + random.Int64N(800)
		flush(now, func(tx *Tx) {
			items, err := tx.Due(now, int(rows))
			must(t, err)
			for _, item := range items {
				old, _ := tx.Row(item.ID)
				tx.PutRow(item.ID, old, nil)
			}
		})
	}
	for range 2 { // as a node does
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		t.Log(table.PurgeExpired(ctx, silent))
		<-ctx.Done()
		cancel()
	}
	if got, want := tableBytes(root), int64(remaining+2)*perFlush*rowBytes; got > want {
		t.Errorf("the table has %d bytes, want at most %d", got, want)
	}
	for n := uint64(expiring*perFlush) + 1; n <= rows; n++ {
		if row, err := table.Row(keyOf(n)); row == nil {
			t.Fatalf("row %d is missing: %v", n, err)
		}
	}
}

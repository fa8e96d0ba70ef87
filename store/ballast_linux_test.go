package store

import (
	"crypto/rand"
	"errors"
	"os"
	"testing"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/onced/onced/lab/testenv"
)

// openWithBallast opens a directory on a small file system. Each piece of its ballast has 4 MiB.
func openWithBallast(t *testing.T) *Dir {
	path := t.TempDir()
	testenv.Root(t, "mounting a small file system", unix.Mount("tmpfs", path, "tmpfs", 0, "size=48m"))
	t.Cleanup(func() { must(t, unix.Unmount(path, unix.MNT_DETACH)) })
	d := mustOpen(t, path)
	mustSetTerm(t, d, 1)
	wantLow(t, d, false)
	return d
}

func wantLow(t *testing.T, d *Dir, low bool) {
	t.Helper()
	if s, err := d.KeepBallast(); err != nil || s.Low() != low {
		t.Fatalf("KeepBallast() = %+v, %v, want low: %t", s, err, low)
	}
}

// takeAllSpace fills the disk like another program, and returns the name of the file.
func takeAllSpace(t *testing.T, d *Dir) string {
	name := d.files.path(rand.Text())
	if err := os.WriteFile(name, make([]byte, 48<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("filling the disk: %v", err)
	}
	return name
}

func TestOpenOnFullDisk(t *testing.T) {
	d := openWithBallast(t)
	fill(t, d.Table(), 1, 10)
	mustClose(t, d)
	takeAllSpace(t, d)
	d = mustOpen(t, d.files.root)
	checkFilled(t, d.Table(), 10)
	wantLow(t, d, true)
}

func TestWritesOnFullDisk(t *testing.T) {
	d := openWithBallast(t)
	for index := range uint64(2) { // The second round needs the ballast to have grown back.
		other := takeAllSpace(t, d)
		fill(t, d.Table(), index+1, index+1)
		must(t, d.Table().Flush())
		mustStore(t, d, []*raft.Log{{Index: index + 1, Term: 1, Data: make([]byte, segmentBytes)}})
		wantLow(t, d, true)
		must(t, os.Remove(other))
		wantLow(t, d, false)
	}
}

// TestCompactionOnFullDisk expects a compaction that does not fit to fail alone.
func TestCompactionOnFullDisk(t *testing.T) {
	t.Parallel()
	d := openWithBallast(t)
	table, body := d.Table(), make([]byte, 100<<10)
	const rows = 140
	for half := range uint64(2) {
		commit(t, table, half+1, func(tx *Tx) {
			for n := half; n < rows; n += 2 {
				rand.Read(body)
				tx.PutRow(keyOf(n), nil, completed(n+1, 1000, string(body)))
			}
		})
		must(t, table.Flush())
	}
	other := takeAllSpace(t, d)
	for _, isLow := range []bool{false, true} { // Only a node that is low already may go below the floor.
		if err := table.Purge(t.Context(), silent); !errors.Is(err, ErrNoSpace) {
			t.Fatalf("Purge() = %v, want ErrNoSpace", err)
		}
		if tried := d.files.ballast.refusedAt.Load() != 0; tried != isLow {
			t.Fatalf("the disk is known to be low: %t; a compaction was tried: %t", isLow, tried)
		}
		wantLow(t, d, true)
	}
	must(t, d.Err())
	must(t, table.db.awaitDeletions(t.Context(), d.files))
	must(t, os.Remove(other))
	wantLow(t, d, true)
	must(t, table.Purge(t.Context(), silent))
	for n := range uint64(rows) {
		if row, err := table.Row(keyOf(n)); row == nil {
			t.Fatalf("row %d is missing: %v", n, err)
		}
	}
}

// TestBallastLeavesClaimedRoom checks that KeepBallast does not take back space that a pending write needs.
func TestBallastLeavesClaimedRoom(t *testing.T) {
	d := openWithBallast(t)
	takeAllSpace(t, d)
	defer d.files.ballast.claim(10 << 20)()
	wantLow(t, d, true)
	must(t, os.WriteFile(d.files.path("claimed"), make([]byte, 10<<20), 0o600))
}

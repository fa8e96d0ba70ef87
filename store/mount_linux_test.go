package store

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/onced/onced/lab/faultfs"
	"github.com/onced/onced/lab/testenv"
)

func TestDirectoryThatCannotBeWritten(t *testing.T) {
	for name, tc := range map[string]struct {
		flags uintptr
		want  string
	}{"full": {0, "no space left on device"}, "read-only": {unix.MS_RDONLY, "read-only file system"}} {
		t.Run(name, func(t *testing.T) {
			path := t.TempDir()
			testenv.Root(t, "mounting a small file system", unix.Mount("tmpfs", path, "tmpfs", tc.flags, "size=32k"))
			t.Cleanup(func() {
				if err := unix.Unmount(path, 0); err != nil {
					t.Errorf("unmounting: %v", err)
				}
			})
			checkNotWritable(t, path, nil, tc.want)
		})
	}
	t.Run("failing writes", func(t *testing.T) {
		disk := faultfs.New(vfs.Default, func(op faultfs.Op) error {
			if faultfs.IsWrite(op) {
				return unix.EROFS
			}
			return nil
		})
		checkNotWritable(t, t.TempDir(), disk, "read-only file system")
	})
}

// TestFullDiskEndsTheLog fills a small disk by appending. After space is freed, the log must have all acknowledged
// entries.
func TestFullDiskEndsTheLog(t *testing.T) {
	path := t.TempDir()
	testenv.Root(t, "mounting a small file system", unix.Mount("tmpfs", path, "tmpfs", 0, "size=30m"))
	t.Cleanup(func() {
		if err := unix.Unmount(path, 0); err != nil {
			t.Errorf("unmounting: %v", err)
		}
	})
	ballast := filepath.Join(path, "ballast")
	if err := os.WriteFile(ballast, make([]byte, 12<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	var dead fatalErrors
	d, err := Open(path, Options{Fatal: dead.fatal})
	if err != nil {
		t.Fatal(err)
	}
	mustSetTerm(t, d, 1)
	var acked []*raft.Log
	for {
		next := uint64(len(acked) + 1)
		entries := makeEntries(next, next+3, 1, 10_000)
		if err = d.Logs().StoreLogs(entries); err != nil {
			break
		}
		acked = append(acked, entries...)
	}
	if errs := dead.all(); len(errs) != 1 || !errors.Is(errs[0], unix.ENOSPC) {
		t.Errorf("StoreLogs returned %v, Fatal got %v", err, errs)
	}
	if len(acked) < 100 {
		t.Errorf("%d entries fit", len(acked))
	}
	_ = d.Close()
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	d = mustOpen(t, path)
	if last, _ := d.Logs().LastIndex(); last > uint64(len(acked)) { // the append that failed may be complete
		acked = append(acked, makeEntries(uint64(len(acked)+1), last, 1, 10_000)...)
	}
	checkLog(t, d.Logs(), acked)
	mustClose(t, d)
}

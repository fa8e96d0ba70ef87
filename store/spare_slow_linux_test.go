//go:build slow

package store

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// flushes returns how often the device of a file system has been told to empty its cache.
func flushes(t *testing.T, root *os.File) int {
	var info unix.Stat_t
	must(t, unix.Fstat(int(root.Fd()), &info))
	stat, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(info.Dev), unix.Minor(info.Dev)))
	must(t, err)
	n, err := strconv.Atoi(strings.Fields(string(stat))[15])
	must(t, err)
	return n
}

// hasSpare waits until the log has ended its work on the spare, and reports whether the file exists.
func hasSpare(t *testing.T, d *Dir) bool {
	d.logs.background.Wait()
	exists, err := d.files.exists(d.files.path(logDir, spareFile))
	must(t, err)
	return exists
}

func startSegment(t *testing.T, d *Dir) {
	_, err := d.Logs().StartSegment()
	must(t, err)
}

func TestOneFlushPerSync(t *testing.T) {
	for fileSystem, debianPackage := range map[string]string{"ext4": "e2fsprogs", "xfs": "xfsprogs"} {
		t.Run(fileSystem, func(t *testing.T) {
			root := mountImage(t, fileSystem, debianPackage)
			d := mustOpen(t, root.Name()+"/data")
			mustSetTerm(t, d, 1)
			const appends = 100
			entries := makeEntries(1, 3*appends, 1, 6000)
			// The first segment is only allocated, which proves that this file system shows the difference.
			for segment, wantOne := range []bool{false, true, true} {
				if !hasSpare(t, d) {
					t.Fatalf("there is no spare during segment %d", segment)
				}
				before := flushes(t, root)
				for _, entry := range entries[segment*appends:][:appends] {
					must(t, d.Logs().StoreLog(entry))
				}
				if got := flushes(t, root) - before; (got < appends*3/2) != wantOne {
					t.Errorf("segment %d: %d flushes for %d appends", segment, got, appends)
				}
				startSegment(t, d)
			}
			hasSpare(t, d)
			if mustClose(t, d); hasSpare(t, d) {
				t.Error("a closed directory has a spare")
			}
			checkLog(t, mustOpen(t, d.files.root).Logs(), entries)
		})
	}
}

func TestNoSpareOnBtrfs(t *testing.T) {
	if hasSpare(t, mustOpen(t, mountImage(t, "btrfs", "btrfs-progs").Name()+"/data")) {
		t.Error("btrfs has a spare, which only doubles its writes")
	}
}

func TestSpareNeedsRoom(t *testing.T) {
	root := mountImage(t, "ext4", "e2fsprogs")
	other, err := os.Create(root.Name() + "/other")
	must(t, err)
	defer other.Close()
	must(t, unix.Fallocate(int(other.Fd()), 0, 0, maxMinSpace))
	d := mustOpen(t, root.Name()+"/data")
	if hasSpare(t, d) {
		t.Error("the spare takes space from a disk that has little")
	}
	mustStore(t, d, makeEntries(1, 1, 1, 100))
	must(t, other.Truncate(0))
	must(t, unix.Syncfs(int(root.Fd())))
	if startSegment(t, d); !hasSpare(t, d) {
		t.Error("the next segment has no spare, although the disk has room again")
	}
}

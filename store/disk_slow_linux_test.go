//go:build slow

package store

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/onced/onced/lab/testenv"
)

// mountImage mounts a new file system of 512 MiB from a sparse file, and returns its root.
func mountImage(t *testing.T, fileSystem, debianPackage string) *os.File {
	testenv.Programs(t, "mount")
	mkfs := "mkfs." + fileSystem
	if _, err := exec.LookPath(mkfs); err != nil {
		testenv.Missing(t, mkfs, debianPackage)
	}
	image, path := filepath.Join(t.TempDir(), "image"), t.TempDir()
	// The program mount has no exit code for a lack of privileges.
	testenv.Root(t, "mounting a small file system", unix.Mount("tmpfs", path, "tmpfs", 0, ""))
	must(t, unix.Unmount(path, unix.MNT_DETACH))
	if err := unix.Access("/dev/loop-control", unix.W_OK); err != nil {
		t.Skipf("needs loop devices: %v", err)
	}
	must(t, os.WriteFile(image, nil, 0o600))
	must(t, os.Truncate(image, 512<<20))
	if out, err := exec.Command(mkfs, "-q", image).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", mkfs, err, out)
	}
	out, err := exec.Command("mount", "-t", fileSystem, "-o", "loop", image, path).CombinedOutput()
	if bytes.Contains(out, []byte("unknown filesystem type")) {
		t.Skipf("needs a kernel with %s", fileSystem)
	}
	if err != nil {
		t.Fatalf("mount: %v: %s", err, out)
	}
	t.Cleanup(func() { must(t, unix.Unmount(path, unix.MNT_DETACH)) }) // This also detaches the loop device.
	root, err := os.Open(path)
	must(t, err)
	t.Cleanup(func() { must(t, root.Close()) })
	return root
}

// allocateAllSpace is like takeAllSpace, but writes no data, so that the image stays sparse.
func allocateAllSpace(t *testing.T, root *os.File) string {
	file, err := os.Create(filepath.Join(root.Name(), "other"))
	must(t, err)
	var offset int64
	for size := int64(16 << 20); size >= 4096; {
		err := unix.Fallocate(int(file.Fd()), 0, offset, size)
		if errors.Is(err, unix.ENOSPC) {
			size /= 2
			continue
		}
		must(t, err)
		offset += size
	}
	must(t, file.Close())
	return file.Name()
}

// TestOpenOnFullFileSystem expects room for the first writes of a node after another program has filled its disk.
func TestOpenOnFullFileSystem(t *testing.T) {
	for fileSystem, tc := range map[string]struct {
		debianPackage string
		takesBack     bool // a part of the ballast, while the disk is full
	}{
		"btrfs": {"btrfs-progs", false},
		"ext4":  {"e2fsprogs", true},
		"xfs":   {"xfsprogs", true},
	} {
		t.Run(fileSystem, func(t *testing.T) {
			root := mountImage(t, fileSystem, tc.debianPackage)
			// After a sync, each file system reports the space of deleted files as free.
			sync := func() { must(t, unix.Syncfs(int(root.Fd()))) }
			path := filepath.Join(root.Name(), "data")
			d := mustOpen(t, path)
			mustSetTerm(t, d, 1)
			mustStore(t, d, makeEntries(1, 1, 1, 100))
			wantLow(t, d, false)
			mustClose(t, d)
			sync()
			other := allocateAllSpace(t, root)

			for term := uint64(2); term <= 3; term++ {
				d = mustOpen(t, path)
				sync()
				for range ballastPieces { // A node does this several times before its first election.
					_, err := d.KeepBallast()
					must(t, err)
				}
				mustSetTerm(t, d, term)
				mustStore(t, d, makeEntries(term, term, term, 100))
				if pieces := d.files.ballast.pieces; (pieces > 0) != tc.takesBack {
					t.Errorf("the ballast has %d pieces", pieces)
				}
				mustClose(t, d)
			}

			must(t, os.Remove(other))
			d = mustOpen(t, path)
			sync()
			wantLow(t, d, false)
			if pieces := d.files.ballast.pieces; pieces != ballastPieces {
				t.Errorf("the ballast has %d pieces, although the disk has room", pieces)
			}
		})
	}
}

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

//go:build slow

package store

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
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

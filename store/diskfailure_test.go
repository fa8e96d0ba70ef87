package store

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/lab/faultfs"
)

const usedRecords = 20

// usedDir returns a closed data directory with an identity, a log, a table, and a snapshot.
func usedDir(t *testing.T) string {
	t.Helper()
	path := t.TempDir()
	d := mustOpen(t, path)
	if err := d.SetIdentity(Identity{ClusterID: "c1", NodeID: "n1", ServerID: "n1/1", Phase: PhaseMember}); err != nil {
		t.Fatal(err)
	}
	mustSetTerm(t, d, 1)
	mustStore(t, d, makeEntries(1, usedRecords, 1, 10))
	fill(t, d.Table(), 1, usedRecords)
	if _, err := take(d, usedRecords, 1); err != nil {
		t.Fatal(err)
	}
	mustClose(t, d)
	return path
}

// receivedDir returns a closed data directory whose records are in a snapshot that has not been restored yet.
func receivedDir(t *testing.T) string {
	t.Helper()
	source, path := mustOpenMem(t, vfs.NewMem()), t.TempDir()
	fill(t, source.Table(), 1, usedRecords)
	id, err := take(source, usedRecords, 1)
	if err != nil {
		t.Fatal(err)
	}
	d := mustOpen(t, path)
	mustSetTerm(t, d, 1)
	if _, err := receive(d, usedRecords, 1, streamOf(t, source, id)); err != nil {
		t.Fatal(err)
	}
	mustClose(t, d)
	return path
}

// openAndRead opens a directory, reads its records, and returns all errors, including those of Options.Fatal.
func openAndRead(path string, disk vfs.FS) []error {
	var dead fatalErrors
	d, err := Open(path, Options{Fatal: dead.fatal, FS: disk, CacheBytes: 1 << 20})
	if err != nil {
		return append(dead.all(), err)
	}
	for i := uint64(1); i <= usedRecords; i++ {
		_, _ = d.Table().Row(keyOf(i)) // Damage goes to Fatal.
	}
	_ = d.Close()
	return dead.all()
}

// inOwnProcess reports whether the test has a process of its own. Otherwise, it runs the test in one. After a fatal
// error, Pebble's goroutines remain until the process ends, and TestMain would report them.
func inOwnProcess(t *testing.T) bool {
	t.Helper()
	if os.Getenv("ONCED_TEST_OWN_PROCESS") != "" {
		return true
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v", "-test.timeout=1h")
	child.Env = append(os.Environ(), "ONCED_TEST_OWN_PROCESS=1")
	out, _ := child.CombinedOutput()
	report, _, _ := strings.Cut(string(out), "goleak:")
	t.Log(report)
	if !strings.Contains(report, "--- PASS: "+t.Name()+" ") {
		t.Fail()
	}
	return false
}

var blamesData = regexp.MustCompile(`damaged|empty (it|th)|aside|--replace|onced restore`)

func testSystemErrorIsNotDamage(t *testing.T, long bool) {
	if !inOwnProcess(t) {
		return
	}
	failures := []struct {
		errno syscall.Errno
		fix   string
	}{
		{syscall.EACCES, "runs as user"}, {syscall.EPERM, "runs as user"}, {syscall.EROFS, "mount it read-write"},
		{syscall.ENOSPC, "enlarge it"}, {syscall.EDQUOT, "raise the quota"}, {syscall.EFBIG, "ulimit -f"},
		{syscall.EMFILE, "ulimit -n"}, {syscall.ENFILE, "fs.file-max"}, {syscall.ENOMEM, "memory limit"},
		{syscall.EIO, "dmesg"}, {syscall.ESTALE, "mount it again"}, {syscall.ENOLCK, "cannot lock"},
		{syscall.EISDIR, "correct the path"}, {syscall.ELOOP, "correct the link"},
	}
	rounds, step := 1, int64(5)
	if long {
		rounds, step = len(failures), 1
	}
	for name, prepare := range map[string]func(*testing.T) string{"used": usedDir, "received": receivedDir} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			original, reported := prepare(t), 0
			for round := range rounds {
				for n, reached := int64(1), true; reached; n += step {
					failure := failures[(int(n)+round)%len(failures)]
					path := filepath.Join(t.TempDir(), "data")
					if err := os.CopyFS(path, os.DirFS(original)); err != nil {
						t.Fatal(err)
					}
					var count atomic.Int64
					var failed atomic.Pointer[faultfs.Op]
					errs := openAndRead(path, faultfs.New(vfs.Default, func(op faultfs.Op) error {
						if count.Add(1) != n {
							return nil
						}
						failed.Store(&op)
						return &fs.PathError{Op: "call", Path: op.Path, Err: failure.errno}
					}))
					reached = count.Load() >= n
					for _, err := range errs {
						reported++
						if !errors.Is(err, failure.errno) || blamesData.MatchString(err.Error()) || strings.Count(err.Error(), failure.fix) != 1 {
							t.Errorf("%v in %+v: got %q, want %q and nothing about the data", failure.errno, failed.Load(), err, failure.fix)
						}
					}
					// After Fatalf, Pebble keeps its lock until the process ends. A new name escapes it.
					if err := os.Rename(path, path+"2"); err != nil {
						t.Fatal(err)
					}
					// The cleanups of mustOpen would keep thousands of closed directories in memory.
					d, err := Open(path+"2", Options{Fatal: noFatal(t), CacheBytes: 1 << 20})
					must(t, err)
					if d.Table().Applied() != usedRecords {
						t.Errorf("%v in %+v: the table ends at %d", failure.errno, failed.Load(), d.Table().Applied())
					}
					checkFilled(t, d.Table(), usedRecords)
					mustClose(t, d)
					_ = os.RemoveAll(path + "2") // The copies would fill a small disk.
				}
			}
			if reported < 10 {
				t.Errorf("only %d failures were reported", reported)
			}
			t.Logf("%d failures were reported", reported)
		})
	}
}

// TestDamageAdvisesToKeepTheDirectory damages each file that has content.
func TestDamageAdvisesToKeepTheDirectory(t *testing.T) {
	damages := map[string]func(name string, data []byte) error{
		"zeros":   func(name string, data []byte) error { return os.WriteFile(name, make([]byte, len(data)), 0o600) },
		"cut":     func(name string, data []byte) error { return os.WriteFile(name, data[:len(data)/8], 0o600) },
		"missing": func(name string, _ []byte) error { return os.Remove(name) },
	}
	for _, pattern := range []string{identityFile, currentFile, stableFile, logDir + "/*", "snapshots/*/*", "table-1/*.sst", "table-1/MANIFEST-*"} {
		for kind, damage := range damages {
			if pattern == identityFile && kind == "missing" { // Package bootstrap refuses that.
				continue
			}
			t.Run(pattern+" "+kind, func(t *testing.T) {
				path := usedDir(t)
				names, _ := filepath.Glob(filepath.Join(path, pattern))
				for _, name := range names {
					data, err := os.ReadFile(name)
					if err = errors.Join(err, damage(name, data)); err != nil {
						t.Fatal(err)
					}
				}
				errs := openAndRead(path, nil)
				if len(errs) == 0 {
					t.Fatal("the damage was not noticed")
				}
				for _, err := range errs {
					if strings.Count(err.Error(), rejoinAdvice) != 1 {
						t.Errorf("got %q, want the advice once", err)
					}
				}
			})
		}
	}
}

// TestUnmountedVolumeIsNotDamage replaces each part of the directory with a link to a volume that is not mounted.
func TestUnmountedVolumeIsNotDamage(t *testing.T) {
	path, volume := usedDir(t), t.TempDir()
	for _, name := range []string{identityFile, currentFile, raftDir, stableFile, logDir, snapshotsDir, tableName(1)} {
		link, target := filepath.Join(path, name), filepath.Join(volume, "target")
		if err := errors.Join(os.Rename(link, target+".away"), os.Symlink(target, link)); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(openAndRead(path, nil)); !strings.Contains(got, "mount that volume") || blamesData.MatchString(got) {
			t.Errorf("%s: got %s", name, got)
		}
		if err := errors.Join(os.Remove(link), os.Rename(target+".away", link)); err != nil {
			t.Fatal(err)
		}
	}
	checkFilled(t, mustOpen(t, path).Table(), usedRecords)
}

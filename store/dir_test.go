package store

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/hashicorp/raft"

	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/lab/faultfs"
	"github.com/onced/onced/lab/testenv"
)

func TestEmpty(t *testing.T) {
	for name, touch := range map[string]func(*Dir) error{
		"an identity": func(d *Dir) error {
			return d.SetIdentity(Identity{ClusterID: "c", NodeID: "n", ServerID: "n/1", Phase: PhaseInvited})
		},
		"a term": func(d *Dir) error { return d.Stable().SetUint64([]byte("CurrentTerm"), 1) },
		"an entry": func(d *Dir) error {
			mustSetTerm(t, d, 1)
			return d.Logs().StoreLog(&raft.Log{Index: 1, Term: 1})
		},
	} {
		path := filepath.Join(t.TempDir(), "not", "there", "yet")
		d := mustOpen(t, path)
		if !d.Empty() {
			t.Errorf("%s: a new directory is not empty", name)
		}
		if err := touch(d); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if d.Empty() {
				t.Errorf("a directory with %s is empty", name)
			}
			mustClose(t, d)
			d = mustOpen(t, path)
		}
	}
}

// TestDirectoriesArePrivate uses an existing data directory that all users can read.
func TestDirectoriesArePrivate(t *testing.T) {
	path := t.TempDir()
	if err := os.Chmod(path, 0o755); err != nil {
		t.Fatal(err)
	}
	mustClose(t, mustOpen(t, path))
	err := filepath.WalkDir(path, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() || name == path {
			return err
		}
		info, err := entry.Info()
		if err == nil && info.Mode().Perm() != 0o700 {
			t.Errorf("%s has mode %o, expected 700, as it contains stored responses", name, info.Mode().Perm())
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestIdentityIsDurable(t *testing.T) {
	path := t.TempDir()
	d := mustOpen(t, path)
	want := Identity{FormatVersion: FormatVersion, ClusterID: "c1", NodeID: "n1", ServerID: "n1/1", Phase: PhaseMember}
	if _, ok := d.Identity(); ok {
		t.Error("a new directory has an identity")
	}
	if err := d.SetIdentity(Identity{ClusterID: "c1", NodeID: "n1", ServerID: "n1/1", Phase: PhaseMember}); err != nil {
		t.Fatal(err)
	}
	if got, ok := d.Identity(); !ok || got != want {
		t.Errorf("Identity = %+v, %v", got, ok)
	}
	for _, bad := range []Identity{
		{FormatVersion: encryptedFormat + 1, ClusterID: "c", NodeID: "n", ServerID: "n/1", Phase: "p"},
		{NodeID: "n", ServerID: "n/1", Phase: "p"},
		{ClusterID: "c", ServerID: "n/1", Phase: "p"},
		{ClusterID: "c", NodeID: "n", Phase: "p"},
		{ClusterID: "c", NodeID: "n", ServerID: "n/1"},
	} {
		if err := d.SetIdentity(bad); err == nil {
			t.Errorf("%+v was accepted", bad)
		}
	}
	mustClose(t, d)
	if got, _ := mustOpen(t, path).Identity(); got != want {
		t.Errorf("after the next start: %+v", got)
	}
}

func TestDamagedDirectoriesAreRefused(t *testing.T) {
	t.Parallel()
	later, err := disk.Seal(Identity{FormatVersion: encryptedFormat + 1, ClusterID: "c", NodeID: "n", ServerID: "n/1", Phase: "p"})
	if err != nil {
		t.Fatal(err)
	}
	write := func(name string, data []byte) func(string) error {
		return func(path string) error { return os.WriteFile(filepath.Join(path, name), data, 0o600) }
	}
	cut := func(name string, by int) func(string) error {
		return func(path string) error {
			data, err := os.ReadFile(filepath.Join(path, name))
			if err != nil {
				return err
			}
			return os.WriteFile(filepath.Join(path, name), data[:len(data)/by], 0o600)
		}
	}
	remove := func(name string) func(string) error {
		return func(path string) error {
			names, err := filepath.Glob(filepath.Join(path, name))
			for _, name := range names {
				err = errors.Join(err, os.RemoveAll(name))
			}
			return err
		}
	}
	type damage struct {
		do   func(string) error
		want string
	}
	damages := map[string]damage{
		"identity cut short":          {cut(identityFile, 2), "identity.json: damaged"},
		"identity empty":              {write(identityFile, nil), "identity.json: damaged"},
		"identity changed":            {write(identityFile, []byte(`{"body":{"format_version":1,"cluster_id":"x"},"crc32c":"00000000"}`)), "checksum"},
		"identity of a later release": {write(identityFile, later), "format version 4; this release reads versions up to 3"},
		"CURRENT empty":               {write(currentFile, nil), "CURRENT: damaged"},
		"CURRENT outside":             {write(currentFile, []byte("table-../x\n")), "CURRENT: damaged"},
		"CURRENT missing":             {remove(currentFile), "no CURRENT"},
		"table's manifest changed":    {write("table-1/MANIFEST-000001", []byte("x")), "damaged"},
		"Raft's vote cut short":       {cut("raft/stable.db", 8), "raft/stable.db"},
		"Raft's vote missing":         {remove("raft/stable.db"), "term and vote are missing"},
		"Raft's files missing":        {remove("raft"), "term and vote are missing"},
		"Raft's log missing":          {remove(logDir), "its files are missing"},
		"Raft's log empty":            {write(logDir+"/"+segmentName(1), nil), "is incomplete"},
	}
	for name, tc := range damages {
		t.Run(name, func(t *testing.T) {
			path := t.TempDir()
			d := mustOpen(t, path)
			if err := d.SetIdentity(Identity{ClusterID: "c1", NodeID: "n1", ServerID: "n1/1", Phase: PhaseMember}); err != nil {
				t.Fatal(err)
			}
			mustSetTerm(t, d, 1)
			mustStore(t, d, makeEntries(1, 300, 1, 1000))
			fill(t, d.Table(), 1, 10)
			mustClose(t, d)
			if err := tc.do(path); err != nil {
				t.Fatal(err)
			}
			d, err := Open(path, Options{Fatal: noFatal(t)})
			if err == nil {
				mustClose(t, d)
				t.Fatal("Open succeeded")
			}
			if !strings.Contains(err.Error(), tc.want) || strings.Contains(err.Error(), "\n") {
				t.Errorf("%v: expected one line with %q", err, tc.want)
			}
		})
	}
}

// TestDamagedTableHasShortMessage changes a file of the table. The node stops with one line, which does not contain keys.
func TestDamagedTableHasShortMessage(t *testing.T) {
	path := t.TempDir()
	d := mustOpen(t, path)
	mustSetTerm(t, d, 1)
	mustStore(t, d, makeEntries(1, 500, 1, 10))
	fill(t, d.Table(), 1, 500)
	mustClose(t, d)
	tables, err := filepath.Glob(filepath.Join(path, "table-1", "*.sst"))
	if err != nil || len(tables) == 0 {
		t.Fatalf("the table has no files: %v", err)
	}
	for _, name := range tables {
		data, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		clear(data[:len(data)*3/4])
		if err := os.WriteFile(name, data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var dead fatalErrors
	d, err = Open(path, Options{Fatal: dead.fatal})
	if err == nil {
		for i := uint64(1); i <= 500 && len(dead.all()) == 0; i++ {
			_, _ = d.Table().Row(keyOf(i))
		}
		_ = d.Close() // fails, as the disk has failed
	}
	errs := dead.all()
	if len(errs) != 1 || !errors.Is(errs[0], ErrDamaged) || strings.Contains(errs[0].Error(), "\n") || strings.Contains(errs[0].Error(), "bounds") {
		t.Errorf("Fatal got %v, expected one line", errs)
	}
}

func TestLogThatBeginsAfterTheSnapshotIsRefused(t *testing.T) {
	path := t.TempDir()
	d := mustOpen(t, path)
	mustStore(t, d, makeEntries(5, 9, 1, 10))
	mustClose(t, d)
	if _, err := Open(path, Options{Fatal: noFatal(t)}); !errors.Is(err, ErrBehind) {
		t.Errorf("Open returned %v, expected ErrBehind", err)
	}
}

func TestLeftoversAreRemoved(t *testing.T) {
	path := t.TempDir()
	mustClose(t, mustOpen(t, path))
	for _, name := range []string{"table-7.tmp/x", "table-9/x", "snapshots/1-2-3.tmp/state", "snapshots/checkpoint-1.tmp/x", "identity.json.tmp/x"} {
		if err := os.MkdirAll(filepath.Join(path, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	mustClose(t, mustOpen(t, path))
	left, err := filepath.Glob(filepath.Join(path, "*"))
	if err != nil {
		t.Fatal(err)
	}
	more, _ := filepath.Glob(filepath.Join(path, "snapshots", "*"))
	for _, name := range append(left, more...) {
		if base := filepath.Base(name); strings.HasSuffix(base, tmpSuffix) || base == "table-9" {
			t.Errorf("%s was not removed", base)
		}
	}
}

// TestReplacedFileInheritsNothing puts a writable file, and then a symbolic link, at the path of a temporary file.
func TestReplacedFileInheritsNothing(t *testing.T) {
	path, other := t.TempDir(), filepath.Join(t.TempDir(), "other")
	d := mustOpen(t, path)
	defer mustClose(t, d)
	file := filepath.Join(path, identityFile)
	for name, leave := range map[string]func() error{
		"a file that all can write": func() error {
			return errors.Join(os.WriteFile(file+tmpSuffix, nil, 0o600), os.Chmod(file+tmpSuffix, 0o666))
		},
		"a symbolic link": func() error { return os.Symlink(other, file+tmpSuffix) },
	} {
		if err := leave(); err != nil {
			t.Fatal(err)
		}
		if err := d.SetIdentity(Identity{ClusterID: "c", NodeID: "n1", ServerID: "n1/1", Phase: PhaseMember}); err != nil {
			t.Fatal(err)
		}
		if info, err := os.Lstat(file); err != nil || !info.Mode().IsRegular() || info.Mode().Perm()&0o022 != 0 {
			t.Errorf("%s: %v, %v", name, info.Mode(), err)
		}
		if _, err := os.Lstat(other); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: the store wrote outside of its directory: %v", name, err)
		}
	}
}

func TestDirectoryHasOneProcess(t *testing.T) {
	path := os.Getenv("ONCED_TEST_LOCKED_DIR")
	if path != "" { // the second process
		_, err := Open(path, Options{Fatal: noFatal(t)})
		if !errors.Is(err, ErrLocked) || !strings.Contains(err.Error(), path) {
			t.Fatalf("the second process got %v", err)
		}
		return
	}
	path = t.TempDir()
	d := mustOpen(t, path)
	if _, err := Open(path, Options{Fatal: noFatal(t)}); !errors.Is(err, ErrLocked) {
		t.Errorf("opened twice in one process: %v", err)
	}
	second := exec.Command(os.Args[0], "-test.run=^TestDirectoryHasOneProcess$", "-test.v", "-test.timeout=60s")
	second.Env = append(os.Environ(), "ONCED_TEST_LOCKED_DIR="+path)
	if out, err := second.CombinedOutput(); err != nil || !strings.Contains(string(out), "PASS") {
		t.Errorf("%v\n%s", err, out)
	}
	mustClose(t, d)
	mustClose(t, mustOpen(t, path))
}

func checkNotWritable(t *testing.T, path string, disk vfs.FS, want string) {
	t.Helper()
	d, err := Open(path, Options{Fatal: noFatal(t), FS: disk})
	if err == nil {
		mustClose(t, d)
	}
	if !errors.Is(err, ErrNotWritable) || !strings.Contains(err.Error(), path) || !strings.Contains(err.Error(), want) {
		t.Errorf("Open returned %v, expected an error with the path and %q", err, want)
	}
}

// brokenStorage fails each write of Raft's term and vote.
type brokenStorage struct {
	stableStorage
	err error
}

func (b brokenStorage) Set([]byte, []byte) error { return b.err }

// TestNoWritesAfterError makes one write fail. Fatal must be called once, and the disk must not be used again.
func TestNoWritesAfterError(t *testing.T) {
	failing := errors.New("input/output error")
	for name, tc := range map[string]struct {
		path  string // of the file whose writes fail
		write func(*Dir) error
	}{
		"append":   {".log", func(d *Dir) error { return d.Logs().StoreLog(&raft.Log{Index: 2, Term: 1}) }},
		"deletion": {".log", func(d *Dir) error { return d.Logs().DeleteRange(1, 1) }},
		"restore":  {currentFile + tmpSuffix, func(d *Dir) error { return d.Restore(bytes.NewReader(sourceStream(t))) }},
		"term": {"none", func(d *Dir) error {
			d.stable.bolt = brokenStorage{d.stable.bolt, failing}
			return d.Stable().SetUint64([]byte(currentTermKey), 2)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			var dead fatalErrors
			var broken atomic.Bool
			path := t.TempDir()
			d, err := Open(path, Options{Fatal: dead.fatal, FS: faultfs.New(vfs.Default, func(op faultfs.Op) error {
				if broken.Load() && (op.Kind == errorfs.OpFileWrite || op.Kind == errorfs.OpFileWriteAt) && strings.HasSuffix(op.Path, tc.path) {
					return failing
				}
				return nil
			})})
			if err != nil {
				t.Fatal(err)
			}
			mustSetTerm(t, d, 1)
			mustStore(t, d, makeEntries(1, 1, 1, 10))
			broken.Store(true)
			for range 2 {
				if err := tc.write(d); !errors.Is(err, failing) {
					t.Errorf("the write returned %v", err)
				}
			}
			if errs := dead.all(); len(errs) != 1 || !errors.Is(errs[0], failing) || !errors.Is(d.Err(), failing) {
				t.Errorf("Fatal got %v, expected the error once", errs)
			}
			broken.Store(false)
			if err := d.Logs().StoreLog(&raft.Log{Index: 2, Term: 1}); err == nil {
				t.Error("an entry was stored after the failure")
			}
			if err := d.Stable().Set([]byte("k"), nil); err == nil {
				t.Error("a value was stored after the failure")
			}
			if err := d.Table().Begin().Commit(9, 1); err == nil {
				t.Error("a batch was committed after the failure")
			}
			if _, err := take(d, 9, 1); err == nil {
				t.Error("a snapshot was taken after the failure")
			}
			_ = d.Close()
			if last, _ := mustOpen(t, path).Logs().LastIndex(); last != 1 {
				t.Errorf("the log ends at %d, expected 1", last)
			}
		})
	}
}

func TestStalledWriteIsFatal(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var dead fatalErrors
		g := newGuard(10*time.Second, dead.fatal)
		stall := func(d time.Duration) error {
			return g.do("writing", func() error { time.Sleep(d); return nil })
		}
		if err := stall(9 * time.Second); err != nil || len(dead.all()) != 0 {
			t.Errorf("a write of 9 s: %v, Fatal got %v", err, dead.all())
		}
		start := time.Now()
		g.fatal = func(err error) {
			if d := time.Since(start); d != 10*time.Second {
				t.Errorf("Fatal after %s", d)
			}
			dead.fatal(err)
		}
		if err := stall(11 * time.Second); err == nil {
			t.Error("a write of 11 s succeeded after the process was told to end")
		}
		if errs := dead.all(); len(errs) != 1 || !strings.Contains(errs[0].Error(), "stalled for more than 10s") {
			t.Errorf("Fatal got %v", errs)
		}
		if err := stall(0); err == nil {
			t.Error("a write after the stall succeeded")
		}
	})
}

// TestPauseIsNotAStall pauses a process during a write for longer than the limit. When it continues, expired timers
// fire before the write can return.
func TestPauseIsNotAStall(t *testing.T) {
	var dead fatalErrors
	g := newGuard(10*time.Second, dead.fatal)
	var due []func()
	passed := time.Duration(0)
	g.after = func(d time.Duration, f func()) *time.Timer {
		passed += d
		due = append(due, f)
		return time.NewTimer(time.Hour)
	}
	wake := func() {
		for _, f := range due[:len(due):len(due)] {
			due = due[1:]
			f()
		}
	}
	if err := g.do("writing", func() error { wake(); return nil }); err != nil || len(dead.all()) != 0 {
		t.Errorf("a write that ends after a pause: %v, Fatal got %v", err, dead.all())
	}
	if passed != g.limit {
		t.Errorf("a stall is noticed after %s, expected %s", passed, g.limit)
	}
	if err := g.do("writing", func() error { return nil }); err != nil {
		t.Errorf("the next write: %v", err)
	}
	due = due[1:] // of the first: that write is over
	wake()        // of the next, late
	if len(dead.all()) != 0 || len(due) != 0 {
		t.Errorf("a write that is over is still watched, Fatal got %v", dead.all())
	}
	if err := g.do("writing", func() error { wake(); wake(); return nil }); err == nil || len(dead.all()) != 1 {
		t.Errorf("a write that does not end after a pause either: %v, Fatal got %v", err, dead.all())
	}
}

func TestCloseTwice(t *testing.T) {
	d := mustOpen(t, t.TempDir())
	fill(t, d.Table(), 1, 1)
	mustClose(t, d)
	mustClose(t, d)
	if _, err := d.Table().Row(id("t", "", "key-1")); !errors.Is(err, ErrClosed) {
		t.Errorf("Row after Close: %v", err)
	}
	if _, err := Open(t.TempDir(), Options{}); err == nil {
		t.Error("Open accepted Options without Fatal")
	}
}

func TestMeasureSyncs(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var delay time.Duration
		disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileSyncData {
				delay += 80 * time.Millisecond // The fifth sync exceeds the time limit.
				time.Sleep(delay)
			}
			return nil
		}))
		median, slowest, err := (&Dir{files: files{FS: disk, root: "/"}}).MeasureSyncs()
		if median != 240*time.Millisecond || slowest != 400*time.Millisecond || err != nil {
			t.Errorf("got %s, %s, %v", median, slowest, err)
		}
		if left, err := disk.List("/"); len(left) > 0 || err != nil {
			t.Errorf("files are left: %v, %v", left, err)
		}
	})
}

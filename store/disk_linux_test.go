package store

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"unsafe"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/onced/onced/lab/faultfs"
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

// failSyncs makes all further syncs of this process fail, while writes succeed. It cannot be undone.
func failSyncs() error {
	const errno = unix.SECCOMP_RET_ERRNO | uint32(unix.EIO)
	calls := []uint32{unix.SYS_FSYNC, unix.SYS_FDATASYNC, unix.SYS_SYNC_FILE_RANGE}
	program := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // load the number of the system call
	for i, call := range calls {
		program = append(program, unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: call, Jt: uint8(len(calls) - i)})
	}
	program = append(program, unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW}, unix.SockFilter{Code: unix.BPF_RET, K: errno})
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	filter := unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	_, _, failed := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC, uintptr(unsafe.Pointer(&filter)))
	runtime.KeepAlive(program)
	if failed != 0 {
		return failed
	}
	return nil
}

// Exit codes of a child with the role "sync".
const (
	endedByFatal = 40 // Options.Fatal was called
	noFilter     = 41 // failSyncs does not work here
	refused      = 42 // the call returned an error that was not fatal
)

func init() { childRoles["sync"] = childSyncs }

// syncedCalls are calls that promise durability. If a sync fails, they must end the process.
func syncedCalls(t *testing.T) map[string]func(d *Dir) error {
	return map[string]func(d *Dir) error{
		"append": func(d *Dir) error { return d.Logs().StoreLogs(makeEntries(11, 12, 1, 300)) },
		"cut":    func(d *Dir) error { return d.Logs().DeleteRange(1, 5) },
		"vote": func(d *Dir) error {
			return errors.Join(d.Stable().SetUint64([]byte(voteTermKey), 9), d.Stable().Set([]byte(voteCandidate), []byte("n3")))
		},
		"flush":    func(d *Dir) error { fill(t, d.Table(), 11, 12); return d.Table().Flush() },
		"snapshot": func(d *Dir) error { fill(t, d.Table(), 11, 12); _, err := take(d, 12, 1); return err },
		"restore": func(d *Dir) error {
			stream, err := os.ReadFile(os.Getenv("ONCED_TEST_STREAM"))
			if err != nil {
				return err
			}
			return d.Restore(bytes.NewReader(stream))
		},
	}
}

func childSyncs(t *testing.T, path string) {
	d, err := Open(path, Options{CacheBytes: 1 << 20, Fatal: func(err error) {
		fmt.Println("fatal:", err)
		os.Exit(endedByFatal)
	}})
	if err != nil {
		t.Fatal(err)
	}
	if err := failSyncs(); err != nil {
		fmt.Println(err)
		os.Exit(noFilter)
	}
	err = syncedCalls(t)[os.Getenv("ONCED_TEST_CALL")](d)
	fmt.Println("returned", err)
	switch {
	case err == nil:
		os.Exit(0) // without Close, which would notice the failure
	case d.Err() == nil:
		os.Exit(refused)
	}
	select {} // Fatal ends the process from another goroutine
}

// TestSyncErrorEndsTheProcess makes syncs fail after successful writes. The process must end with a message, without
// acknowledging the call. The next process finds everything that was acknowledged before.
func TestSyncErrorEndsTheProcess(t *testing.T) {
	stream := filepath.Join(t.TempDir(), "stream")
	if err := os.WriteFile(stream, sourceStream(t), 0o600); err != nil {
		t.Fatal(err)
	}
	for name := range syncedCalls(t) {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "data")
			d := mustOpen(t, path)
			mustSetTerm(t, d, 1)
			if err := d.Logs().StoreLogs(makeEntries(1, 10, 1, 300)); err != nil {
				t.Fatal(err)
			}
			fill(t, d.Table(), 1, 10)
			if _, err := take(d, 10, 1); err != nil {
				t.Fatal(err)
			}
			mustClose(t, d)
			c := exec.Command(os.Args[0], "-test.run=^TestChild$", "-test.timeout=60s")
			c.Env = append(os.Environ(), childRole+"=sync", "ONCED_TEST_DIR="+path, "ONCED_TEST_CALL="+name, "ONCED_TEST_STREAM="+stream)
			out, err := c.CombinedOutput()
			switch code := c.ProcessState.ExitCode(); {
			case code == noFilter:
				t.Skipf("needs a kernel with seccomp filters to simulate failing syncs: %s", out)
			case name == "restore" && code == refused: // it failed before the new table was used
			case code != endedByFatal || !strings.Contains(string(out), "input/output error") || strings.Contains(string(out), "returned <nil>"):
				t.Fatalf("%v: exit code %d, expected %d\n%s", err, code, endedByFatal, out)
			}
			d = mustOpen(t, path)
			got := stateOf(d)
			if got.last != 10 && got.last != 12 || got.first > 6 || got.vote != "" && (got.vote != "n3" || got.voteTerm != 9) || got.term != 1 || got.newest != 10 {
				t.Errorf("afterwards: %+v", got)
			}
			checkFilled(t, d.Table(), 60)
			mustClose(t, d)
		})
	}
}

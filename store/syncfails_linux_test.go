package store

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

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

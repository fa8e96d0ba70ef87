package store

import (
	"bufio"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/lab/faultfs"
)

// powerLoss collects the possible contents of a disk after a power loss: one outcome before each write, sync, rename,
// and removal by the code under test, on any goroutine.
type powerLoss struct {
	*vfs.MemFS
	unsynced int // percentage of the data that is on the disk though it was not synced

	mu       sync.Mutex
	rng      *rand.Rand
	during   any // describes the call in flight; nil = do not collect
	outcomes []outcome
}

type outcome struct {
	disk   *vfs.MemFS
	during any
	before string // the operation that did not happen
}

func newPowerLoss(unsynced int) *powerLoss {
	return &powerLoss{MemFS: vfs.NewCrashableMem(), unsynced: unsynced, rng: rand.New(rand.NewPCG(uint64(unsynced), 7))}
}

// disk returns the file system for the code under test.
func (p *powerLoss) disk() vfs.FS {
	return faultfs.New(p.MemFS, func(op faultfs.Op) error {
		if faultfs.IsWrite(op) {
			p.fail(fmt.Sprintf("operation %d on %s", op.Kind, op.Path))
		}
		return nil
	})
}

func (p *powerLoss) fail(before string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.during != nil {
		disk := p.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: p.unsynced, RNG: p.rng})
		p.outcomes = append(p.outcomes, outcome{disk, p.during, before})
	}
}

// call runs a call and collects the outcomes during it. The value during describes the call.
func (p *powerLoss) call(t *testing.T, during any, call func() error) {
	t.Helper()
	p.set(during)
	if err := call(); err != nil {
		t.Fatal(err)
	}
}

func (p *powerLoss) set(during any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.during = during
}

// crashEverywhere prepares a directory with before, and simulates a power loss at every point of do. It opens each
// outcome and passes it to check; done reports whether do had returned.
func crashEverywhere(t *testing.T, before func(*Dir), do func(*Dir) error, check func(t *testing.T, d *Dir, done bool)) {
	t.Helper()
	for _, unsynced := range []int{0, 50, 100} {
		p := newPowerLoss(unsynced)
		d, err := openMem(t, p.disk(), noFatal(t))
		if err != nil {
			t.Fatal(err)
		}
		before(d)
		p.call(t, false, func() error { return do(d) })
		p.set(true)
		p.fail("the end")
		p.set(nil)
		mustClose(t, d)
		if len(p.outcomes) < 3 {
			t.Fatalf("only %d writes", len(p.outcomes))
		}
		for n, o := range p.outcomes {
			t.Run(fmt.Sprintf("%d%% unsynced, %d", unsynced, n), func(t *testing.T) {
				t.Log("before", o.before)
				again, err := openMem(t, o.disk, noFatal(t))
				if err != nil {
					t.Fatalf("after the power loss: %v", err)
				}
				check(t, again, o.during.(bool))
				mustClose(t, again)
			})
		}
	}
}

func TestTableBehindTheNewestSnapshot(t *testing.T) {
	stream := sourceStream(t)
	for name, tc := range map[string]struct {
		harm func(f files, dir string) error // to the received files
		want error
	}{
		"whose bytes exist":       {func(files, string) error { return nil }, nil},
		"whose bytes are missing": {func(f files, dir string) error { return f.RemoveAll(dir) }, ErrBehind},
		"whose bytes are damaged": {func(f files, dir string) error {
			list, err := f.listFiles(dir)
			largest := slices.MaxFunc(list, func(a, b streamFile) int { return int(a.size - b.size) })
			return errors.Join(err, flipByte(f, f.PathJoin(dir, largest.name)))
		}, ErrDamaged},
		"that an earlier release has received": {func(f files, dir string) error {
			return errors.Join(f.RemoveAll(dir), f.writeSynced(f.PathJoin(f.PathDir(dir), stateFile), slices.Clone(stream[labelSize:])))
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewMem()
			d := mustOpenMem(t, fs)
			fill(t, d.Table(), 1, 20)
			id, err := receive(d, 40, 1, stream)
			if err != nil {
				t.Fatal(err)
			}
			mustClose(t, d) // as if the process had died after Raft closed the sink
			if err := tc.harm(d.files, d.files.path(snapshotsDir, id, unpackedDir)); err != nil {
				t.Fatal(err)
			}
			again, err := openMem(t, fs, noFatal(t))
			if !errors.Is(err, tc.want) {
				t.Fatalf("Open returned %v, expected %v", err, tc.want)
			}
			if err != nil {
				return
			}
			if again.Table().Applied() != 50 {
				t.Errorf("the table is at %d, expected 50", again.Table().Applied())
			}
			checkFilled(t, again.Table(), 60)
			mustClose(t, again)
		})
	}
}

func flipByte(f files, path string) error {
	data, err := f.read(path)
	if err != nil {
		return err
	}
	data[len(data)/2] ^= 1
	return f.writeSynced(path, data)
}

// A child is another process that runs this test binary, with a role and a directory. It prints "ack" after each
// call, and "step OPERATION" before each sync, rename, and removal.
const childRole = "ONCED_TEST_CHILD"

// childRoles are the functions that a child can run, by role.
var childRoles = map[string]func(t *testing.T, path string){"life": childLives}

// TestChild runs the role of a child. In other processes, it does nothing.
func TestChild(t *testing.T) {
	if do := childRoles[os.Getenv(childRole)]; do != nil {
		do(t, os.Getenv("ONCED_TEST_DIR"))
	}
}

// killPoint describes how a child dies: it kills itself before its n-th step, or its parent kills it during that step.
type killPoint struct {
	n      int
	parent bool
}

// run runs a child until it dies or ends. It returns the number of acknowledged calls and the last step.
func (k killPoint) run(t *testing.T, role, path string, env ...string) (acked int, step string, ended bool) {
	t.Helper()
	c := exec.Command(os.Args[0], "-test.run=^TestChild$", "-test.timeout=120s")
	c.Env = append(append(os.Environ(), childRole+"="+role, "ONCED_TEST_DIR="+path), env...)
	if !k.parent {
		c.Env = append(c.Env, "ONCED_TEST_KILL="+strconv.Itoa(k.n))
	}
	c.Stderr = os.Stderr
	out, err := c.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	var lines []string
	steps := 0
	for scanner := bufio.NewScanner(out); scanner.Scan(); {
		line := scanner.Text()
		lines = append(lines, line)
		if line == "ack" {
			acked++
		}
		if name, ok := strings.CutPrefix(line, "step "); ok {
			step = name
			if steps++; k.parent && steps == k.n {
				if err := c.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
					t.Fatal(err)
				}
			}
		}
	}
	if err := c.Wait(); err == nil {
		return acked, "", true
	}
	status, ok := c.ProcessState.Sys().(syscall.WaitStatus)
	if !ok || !status.Signaled() || status.Signal() != syscall.SIGKILL {
		t.Fatalf("the child ended by itself: %v\n%s", c.ProcessState, strings.Join(lines, "\n"))
	}
	return acked, step, false
}

// killingFS kills the process before its n-th step.
func killingFS(n int) vfs.FS {
	var mu sync.Mutex
	return faultfs.New(vfs.Default, func(op faultfs.Op) error {
		if !isStep(op) {
			return nil
		}
		mu.Lock()
		defer mu.Unlock()
		fmt.Printf("step %d on %s\n", op.Kind, op.Path)
		if n--; n == 0 {
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {}
		}
		return nil
	})
}

// lifeState is the content of a directory.
type lifeState struct {
	phase          Phase
	term, voteTerm uint64
	vote           string
	first, last    uint64 // of the log
	newest         uint64 // snapshot
}

func stateOf(d *Dir) (s lifeState) {
	id, _ := d.Identity()
	s.phase = id.Phase
	s.term, _ = d.Stable().GetUint64([]byte(currentTermKey))
	s.voteTerm, _ = d.Stable().GetUint64([]byte(voteTermKey))
	vote, _ := d.Stable().Get([]byte(voteCandidate))
	s.vote = string(vote)
	s.first, _ = d.Logs().FirstIndex()
	s.last, _ = d.Logs().LastIndex()
	s.newest = d.Snapshots().LastIndex()
	return s
}

// lifeCalls returns the calls in the life of a directory, each with its effect.
func lifeCalls(t *testing.T, stream []byte) []struct {
	do    func(d *Dir) error
	after func(s *lifeState)
} {
	phase := func(p Phase) func(d *Dir) error {
		return func(d *Dir) error {
			return d.SetIdentity(Identity{ClusterID: "c1", NodeID: "n1", ServerID: "n1/1", Phase: p})
		}
	}
	term := func(n uint64) func(d *Dir) error {
		return func(d *Dir) error { return d.Stable().SetUint64([]byte(currentTermKey), n) }
	}
	return []struct {
		do    func(d *Dir) error
		after func(s *lifeState)
	}{
		{phase(PhaseCreating), func(s *lifeState) { s.phase = PhaseCreating }},
		{term(1), func(s *lifeState) { s.term = 1 }},
		{func(d *Dir) error { return d.Logs().StoreLogs(makeEntries(1, 20, 1, 300)) }, func(s *lifeState) { s.first, s.last = 1, 20 }},
		{func(d *Dir) error {
			return errors.Join(d.Stable().SetUint64([]byte(voteTermKey), 2), d.Stable().Set([]byte(voteCandidate), []byte("n2")))
		}, func(s *lifeState) { s.voteTerm, s.vote = 2, "n2" }},
		{phase(PhaseMember), func(s *lifeState) { s.phase = PhaseMember }},
		{func(d *Dir) error {
			fill(t, d.Table(), 1, 20)
			_, err := take(d, 20, 1)
			return err
		}, func(s *lifeState) { s.newest = 20 }},
		{func(d *Dir) error { return d.Logs().DeleteRange(15, 20) }, func(s *lifeState) { s.last = 14 }},
		{func(d *Dir) error { return d.Logs().DeleteRange(1, 5) }, func(s *lifeState) { s.first = 6 }},
		{func(d *Dir) error { return install(d, 40, 1, stream) }, func(s *lifeState) { s.newest = 40 }},
		{func(d *Dir) error { return d.Logs().DeleteRange(6, 14) }, func(s *lifeState) { s.first, s.last = 0, 0 }},
		{func(d *Dir) error { return d.Logs().StoreLogs(makeEntries(41, 45, 2, 300)) }, func(s *lifeState) { s.first, s.last = 41, 45 }},
		{term(3), func(s *lifeState) { s.term = 3 }},
	}
}

func childLives(t *testing.T, path string) {
	stream, err := os.ReadFile(os.Getenv("ONCED_TEST_STREAM"))
	if err != nil {
		t.Fatal(err)
	}
	n, _ := strconv.Atoi(os.Getenv("ONCED_TEST_KILL"))
	d, err := Open(path, Options{CacheBytes: 1 << 20, Fatal: noFatal(t), FS: killingFS(n)})
	if err != nil {
		t.Fatal(err)
	}
	for _, call := range lifeCalls(t, stream) {
		if err := call.do(d); err != nil {
			t.Fatal(err)
		}
		fmt.Println("ack")
	}
	mustClose(t, d)
}

// TestLifeKilled kills a process with SIGKILL throughout the life of a directory, from its creation to its close. The
// next process must get the lock and find the effect of every acknowledged call. The call in flight may have taken
// effect.
func TestLifeKilled(t *testing.T) {
	stream := sourceStream(t)
	file := filepath.Join(t.TempDir(), "stream")
	if err := os.WriteFile(file, stream, 0o600); err != nil {
		t.Fatal(err)
	}
	calls := lifeCalls(t, stream)
	runs := 0
	for n, ended := 1, false; !ended; n += 2 {
		runs++
		k := killPoint{n: n, parent: n%8 == 1}
		path := filepath.Join(t.TempDir(), "data")
		var acked int
		var step string
		acked, step, ended = k.run(t, "life", path, "ONCED_TEST_STREAM="+file)
		ended = ended && !k.parent // on a busy machine, a child can end before its parent kills it
		d := mustOpen(t, path)
		var before lifeState
		for _, call := range calls[:acked] {
			call.after(&before)
		}
		after := before
		if acked < len(calls) {
			calls[acked].after(&after)
		}
		if got := stateOf(d); got != before && got != after {
			t.Errorf("killed at step %d (%s), after %d calls: %+v, expected %+v or %+v", n, step, acked, got, before, after)
		}
		checkFilled(t, d.Table(), 60)
		mustClose(t, d)
		if err := os.RemoveAll(path); err != nil {
			t.Fatal(err)
		}
	}
	if runs < 30 {
		t.Errorf("only %d processes were killed", runs)
	}
}

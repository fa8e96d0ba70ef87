package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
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

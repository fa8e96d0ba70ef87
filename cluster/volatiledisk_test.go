package cluster_test

import (
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/onced/onced/lab/faultfs"
)

// volatileDisk is a data directory in virtual time that knows which part of Raft's log is not synced. A sync of the log
// takes 1 to 3 ms. The other files are synced instantly, so a power cut finds them complete.
type volatileDisk struct {
	vfs.FS
	dir string
	off chan struct{} // closed when the power is cut

	mu        sync.Mutex
	rng       *rand.Rand
	unsynced  map[string]int64 // the first offset in each segment
	skip      bool
	syncsLeft int           // before the stall
	stalled   chan struct{} // closed when the stall begins; nil if none is planned
}

func newVolatileDisk(dir string, seed uint64) *volatileDisk {
	d := &volatileDisk{dir: dir, off: make(chan struct{}), rng: rand.New(rand.NewPCG(seed, 0)), unsynced: map[string]int64{}}
	d.FS = faultfs.New(vfs.Default, func(op faultfs.Op) error {
		if strings.HasSuffix(op.Path, ".log") && !faultfs.InDatabase(op) {
			d.before(op)
		}
		return nil
	})
	return d
}

func (d *volatileDisk) before(op faultfs.Op) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, dirty := d.unsynced[op.Path]; op.Kind == errorfs.OpFileWriteAt && !dirty {
		d.unsynced[op.Path] = op.Offset
	}
	if !faultfs.IsSync(op) {
		return
	}
	end := time.After(time.Duration(1000+d.rng.IntN(2000)) * time.Microsecond)
	if d.syncsLeft--; d.stalled != nil && d.syncsLeft < 0 {
		close(d.stalled)
		d.stalled, end = nil, nil
	}
	d.mu.Unlock()
	select {
	case <-end:
	case <-d.off:
	}
	d.mu.Lock()
	if !d.skip {
		delete(d.unsynced, op.Path)
	}
}

// stallAfter lets some more syncs pass. The next one closes the channel, and lasts until the power is cut.
func (d *volatileDisk) stallAfter(syncs int) <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.syncsLeft, d.stalled = syncs, make(chan struct{})
	return d.stalled
}

// skipSyncs makes all later syncs return without making anything durable.
func (d *volatileDisk) skipSyncs() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.skip = true
}

// cutPower reads the directory, loses each unsynced block with the given probability, and calls atThatMoment. Call
// restore after the node has stopped, to undo all that it has written since.
func (d *volatileDisk) cutPower(t testing.TB, loss float64, atThatMoment func()) (restore func()) {
	const block = 512
	must := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	synctest.Wait()
	var dirs []string
	files := map[string][]byte{}
	must(filepath.WalkDir(d.dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			dirs = append(dirs, path)
		} else if err == nil {
			files[path], err = os.ReadFile(path)
		}
		return err
	}))
	d.mu.Lock()
	for path, first := range d.unsynced {
		for data, start := files[path], first/block*block; start < int64(len(data)); start += block {
			if d.rng.Float64() < loss {
				clear(data[max(start, first):min(start+block, int64(len(data)))])
			}
		}
	}
	d.mu.Unlock()
	atThatMoment()
	close(d.off)
	return func() {
		must(os.RemoveAll(d.dir))
		for _, dir := range dirs {
			must(os.Mkdir(dir, 0o700))
		}
		for path, data := range files {
			must(os.WriteFile(path, data, 0o600))
		}
	}
}

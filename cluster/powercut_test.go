package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/lab/faultfs"
)

// TestShutdownDuringStalledSync expects a leader that has lost its followers to stop without waiting for its disk.
func TestShutdownDuringStalledSync(t *testing.T) {
	withOutage(t, 1, func(o *outage) {
		o.stopCallers()
		<-o.disks[o.old].stallAfter(0)
		o.cutOff(o.old)
		n, stopped := o.nodes[o.old], make(chan error, 1)
		go func() { stopped <- n.Shutdown(context.Background()) }()
		time.Sleep(9 * time.Second) // The disk counts as failed after 10 seconds.
		if len(stopped) == 0 {
			t.Error("Shutdown is still waiting")
		}
		close(o.disks[o.old].off)
		time.Sleep(time.Minute) // until Raft has stopped
		if err := n.CloseFiles(); err != nil {
			t.Error(err)
		}
	})
}

// outage is a cluster whose leader loses power.
type outage struct {
	*virtualCluster
	rng                  *rand.Rand
	old, having, lacking int // the leader, the follower that gets its last entry, and the one that does not
	disks                map[int]*volatileDisk
	applied              map[uint64]uint64 // the term of each entry that a node has applied
	stopCallers          func()

	mu           sync.Mutex
	powered      []*cluster.Node // the nodes whose responses reach their callers
	acknowledged map[string]onced.Record
}

func withOutage(t *testing.T, seed int, f func(*outage)) {
	o := &outage{
		rng: rand.New(rand.NewPCG(uint64(seed), 0)), disks: map[int]*volatileDisk{},
		applied: map[uint64]uint64{}, acknowledged: map[string]onced.Record{},
	}
	inVirtualTime(t, func(cfg *cluster.Config) {
		disk := newVolatileDisk(cfg.DataDir, o.rng.Uint64())
		o.disks[int(cfg.NodeID[1]-'1')], cfg.FS, cfg.TrailingBytes = disk, disk.FS, 1
		if seed%2 == 0 {
			cfg.Listen = withPipelines(cfg.Listen)
		}
	}, func(c *virtualCluster) {
		o.virtualCluster, o.powered, o.old = c, slices.Clone(c.nodes), c.leader()
		o.having, o.lacking = (o.old+1)%3, (o.old+2)%3
		o.startCallers()
		defer o.stopCallers()
		o.pause(20*time.Millisecond, 60*time.Millisecond)
		f(o)
	})
}

func (o *outage) pause(least, most time.Duration) {
	time.Sleep(least + time.Duration(o.rng.Int64N(int64(most-least))))
}

// disconnect makes the callers ignore whatever a node still returns.
func (o *outage) disconnect(i int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.powered = slices.DeleteFunc(o.powered, func(n *cluster.Node) bool { return n == o.nodes[i] })
}

// cutPower stops the old leader, whose disk loses each unsynced block with the given probability.
func (o *outage) cutPower(loss float64) {
	restore := o.disks[o.old].cutPower(o.t, loss, func() {
		if err := o.checkApplied(); err != nil {
			o.t.Error(err)
		}
		o.disconnect(o.old)
		o.cutOff(o.old)
		o.cutOff(o.having) // or it would pass the entry on
		o.nodes[o.old].Fail(errors.New("the power is off"))
	})
	o.stop(o.old)
	restore()
}

// startCallers reserves and completes keys through each node. Most responses fill several blocks.
func (o *outage) startCallers() {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	o.stopCallers = func() { cancel(); running.Wait() }
	for caller := range 6 {
		n, rng := o.nodes[caller%3], rand.New(rand.NewPCG(o.rng.Uint64(), 0))
		running.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				time.Sleep(time.Duration(1+rng.IntN(3000)) * time.Microsecond)
				key := fmt.Sprint(caller, "-", i)
				r, err := n.Reserve(ctx, onced.ReserveRequest{ID: id(key), Fingerprint: "f", Lease: time.Hour})
				if err == nil && o.acknowledge(n, key, onced.Record{Token: r.Record.Token}) {
					done := onced.Record{Token: r.Record.Token, Response: response(strings.Repeat(key, rng.IntN(2000)))}
					if _, err := n.Complete(ctx, onced.CompleteRequest{ID: id(key), Token: done.Token, Response: done.Response}); err == nil {
						o.acknowledge(n, key, done)
					}
				}
			}
		})
	}
}

func (o *outage) acknowledge(by *cluster.Node, key string, r onced.Record) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	ok := slices.Contains(o.powered, by)
	if ok {
		o.acknowledged[key] = r
	}
	return ok
}

// checkApplied returns an error if the nodes have applied different entries at one index, now or at an earlier call.
func (o *outage) checkApplied() error {
	for i, n := range o.nodes {
		if n == nil {
			continue
		}
		last, _ := n.TableMeta()
		for index := n.LocalStatus().LastSnapshotIndex + 1; index <= last; index++ {
			entry, err := n.LogEntry(index)
			if term, seen := o.applied[index]; err != nil || seen && term != entry.Term {
				return fmt.Errorf("entry %d was applied with term %d, and by %s with term %d (%v)", index, term, o.peers[i].ID, entry.Term, err)
			}
			o.applied[index] = entry.Term
		}
	}
	return nil
}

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

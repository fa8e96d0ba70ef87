package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/seeds"
)

// TestPowerCut cuts the leader's power between a write and its sync, while callers write through all nodes. The leader
// then restarts, and forms a majority with the follower that lacks the entry. Even seeds use pipelines. A seed determines
// the calls, the delays, and the lost blocks, but not the order in which goroutines run.
func TestPowerCut(t *testing.T) {
	for name, scenario := range map[string]func(*outage){
		"during writes":             (*outage).duringWrites,
		"during a change of leader": (*outage).duringChangeOfLeader,
		"during a snapshot":         (*outage).duringSnapshot,
		"as two voters become one":  (*outage).asTwoVotersBecomeOne,
	} {
		for seed := range seeds.All(t, defaultSeeds) {
			t.Run(fmt.Sprintf("%s/%d", name, seed), func(t *testing.T) {
				withOutage(t, seed, func(o *outage) {
					scenario(o)
					if o.checkAll(); o.t.Failed() {
						return
					}
					o.net.Heal()
					o.waitReady()
					o.waitEqualTables()
					o.checkAll()
				})
			})
		}
	}
}

// TestPowerCutFindsEarlyAcknowledgment proves the checks of TestPowerCut with a leader whose syncs return too early.
func TestPowerCutFindsEarlyAcknowledgment(t *testing.T) {
	for seed := range seeds.All(t, defaultSeeds) {
		withOutage(t, seed, func(o *outage) {
			o.separate(o.old, o.lacking)
			o.disks[o.old].skipSyncs()
			o.pause(30*time.Millisecond, 50*time.Millisecond)
			o.cutPower(1)
			o.restartWithLacking()
			if lost, replaced := o.checkWrites(), o.checkApplied(); lost == nil || replaced == nil {
				t.Errorf("seed %d: the lost writes are %v, and the replaced entries %v; want both", seed, lost, replaced)
			}
		})
	}
}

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

func (o *outage) duringWrites() {
	o.stallLeader()
	o.pause(20*time.Millisecond, 50*time.Millisecond)
	if has, written := o.nodes[o.having].LastLogIndex(), o.nodes[o.old].LastLogIndex(); has != written {
		o.t.Errorf("the follower's log ends at entry %d, but the leader is syncing entry %d", has, written)
	}
	o.cutPower(o.rng.Float64())
	o.restartWithLacking()
}

// duringChangeOfLeader stalls the disk for so long that the leader steps aside, and hears from its successor.
func (o *outage) duringChangeOfLeader() {
	o.stallLeader()
	o.pause(0, 500*time.Millisecond)
	o.net.Heal()
	waitFor(o.t, "a successor", func() error {
		if o.nodes[o.having].Role() != "leader" && o.nodes[o.lacking].Role() != "leader" {
			return errors.New("no follower has become the leader")
		}
		return nil
	})
	o.pause(0, 30*time.Millisecond)
	o.cutPower(o.rng.Float64())
	o.restartWithLacking()
}

// duringSnapshot takes a snapshot whose compaction meets the unsynced entry.
func (o *outage) duringSnapshot() {
	leader := o.nodes[o.old]
	for leader.LogLength() < 80 { // A snapshot keeps 64 entries.
		time.Sleep(10 * time.Millisecond)
	}
	o.stallLeader()
	go func() { _ = leader.TakeSnapshot() }() // The power cut interrupts it.
	o.pause(time.Millisecond, 50*time.Millisecond)
	o.cutPower(o.rng.Float64())
	o.restartWithLacking()
}

// asTwoVotersBecomeOne stalls one of the syncs before, at, or after the entry that leaves the leader alone.
func (o *outage) asTwoVotersBecomeOne() {
	leader, last := o.nodes[o.old], o.peers[o.having].ID
	if err := leader.RemoveMember(context.Background(), o.peers[o.lacking].ID, false); err != nil {
		o.t.Fatal(err)
	}
	o.switchOff(o.lacking)
	stalled := o.disks[o.old].stallAfter(o.rng.IntN(3))
	removal := make(chan error, 1)
	go func() { removal <- leader.RemoveMember(context.Background(), last, false) }()
	<-stalled
	o.pause(10*time.Millisecond, 50*time.Millisecond)
	removed := len(removal) > 0 && <-removal == nil
	o.cutPower(o.rng.Float64())
	o.net.Heal()
	if removed { // The leader must manage alone.
		o.switchOff(o.having)
	}
	o.start(o.old)
	waitFor(o.t, "the old leader", o.nodes[o.old].Ready)
	if !slices.Contains(o.nodes[o.old].Names(), last) {
		o.switchOff(o.having)
	}
}

func (o *outage) pause(least, most time.Duration) {
	time.Sleep(least + time.Duration(o.rng.Int64N(int64(most-least))))
}

func (o *outage) separate(i, j int) { o.net.Cut(o.peers[i].ID, o.peers[j].ID) }

// stallLeader returns when the leader has written an entry that only one follower gets, and has begun an endless sync.
func (o *outage) stallLeader() {
	o.separate(o.old, o.lacking)
	<-o.disks[o.old].stallAfter(o.rng.IntN(3))
}

// disconnect makes the callers ignore whatever a node still returns.
func (o *outage) disconnect(i int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.powered = slices.DeleteFunc(o.powered, func(n *cluster.Node) bool { return n == o.nodes[i] })
}

func (o *outage) switchOff(i int) {
	o.disconnect(i)
	o.stop(i)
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

// restartWithLacking starts the old leader, and waits until it and the follower that lacks its entry have committed a write.
func (o *outage) restartWithLacking() {
	o.net.SetFault(o.peers[o.old].ID, o.peers[o.lacking].ID, memnet.Fault{})
	o.net.SetFault(o.peers[o.lacking].ID, o.peers[o.old].ID, memnet.Fault{})
	o.start(o.old)
	waitFor(o.t, "the old leader", o.nodes[o.old].Ready)
	write(o.t, o.nodes[o.old], "after the restart")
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

func (o *outage) checkAll() {
	o.t.Helper()
	if err := errors.Join(o.checkWrites(), o.checkApplied()); err != nil {
		o.t.Error(err)
	}
}

// checkWrites stops the callers, and returns an error if the old leader lacks one of their acknowledged writes.
func (o *outage) checkWrites() error {
	o.stopCallers()
	if len(o.acknowledged) == 0 {
		o.t.Error("no write was acknowledged")
	}
	for key, want := range o.acknowledged {
		got, err := o.nodes[o.old].Get(context.Background(), onced.GetRequest{ID: id(key)})
		if err != nil || got.Token != want.Token || want.Response != nil && !want.Response.Equal(got.Response) {
			return fmt.Errorf("the write to %s with token %d is lost: got the state %q, token %d, and error %v", key, want.Token, got.State, got.Token, err)
		}
	}
	return nil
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

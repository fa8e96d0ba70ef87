//go:build exhaustive

package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/onced/onced"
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

func (o *outage) separate(i, j int) { o.net.Cut(o.peers[i].ID, o.peers[j].ID) }

// stallLeader returns when the leader has written an entry that only one follower gets, and has begun an endless sync.
func (o *outage) stallLeader() {
	o.separate(o.old, o.lacking)
	<-o.disks[o.old].stallAfter(o.rng.IntN(3))
}

func (o *outage) switchOff(i int) {
	o.disconnect(i)
	o.stop(i)
}

// restartWithLacking starts the old leader, and waits until it and the follower that lacks its entry have committed a write.
func (o *outage) restartWithLacking() {
	o.net.SetFault(o.peers[o.old].ID, o.peers[o.lacking].ID, memnet.Fault{})
	o.net.SetFault(o.peers[o.lacking].ID, o.peers[o.old].ID, memnet.Fault{})
	o.start(o.old)
	waitFor(o.t, "the old leader", o.nodes[o.old].Ready)
	write(o.t, o.nodes[o.old], "after the restart")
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

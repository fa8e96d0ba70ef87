package history

import (
	"context"
	"time"
)

// Probe is an acknowledged write of the client that measures progress. That client writes through each node at a fixed
// rate, and does not wait for earlier responses.
type Probe struct {
	Seat  int
	Sent  int64
	Acked int64
}

// Situation says what is wrong with the cluster. Package check has a limit for each one.
type Situation string

// The situations. In the first five, a healthy majority is connected.
const (
	NoFault     Situation = "no fault"
	LeaderWorks Situation = "a follower or a gateway fails"
	LeaderSlow  Situation = "the leader's disk is slow or stalls"
	LeaderFails Situation = "the leader fails in another way"
	BadLinks    Situation = "some links of one node fail"
	SlowNeeded  Situation = "a slow leader has only one follower"
	AllSlow     Situation = "all disks are slow"
	Repaired    Situation = "a lost majority has been repaired"
)

// Period is a time in which the cluster must make progress.
type Period struct {
	Faults     []string      // none between two faults
	Situations []Situation   // two if two faults leave a healthy majority
	SyncDelay  time.Duration // of the slow disks, if they are the only fault
	Elections  int           // counted only if all disks are slow
	Begin      int64
	End        int64
}

// Stall is a time in which the campaign itself did not run, because the machine was overloaded or suspended.
type Stall struct{ Begin, End int64 }

const (
	stallTick = 10 * time.Millisecond
	// minStall is more than the usual delay of the scheduler.
	minStall = 50 * time.Millisecond
)

// WatchStalls records each time that a short sleep ends much too late, until ctx ends.
func (h *History) WatchStalls(ctx context.Context) {
	for last := h.Now(); ctx.Err() == nil; {
		time.Sleep(stallTick)
		due, now := last+int64(stallTick), h.Now()
		if last = now; now-due >= int64(minStall) {
			h.Add(func(h *History) { h.Stalls = append(h.Stalls, Stall{due, now}) })
		}
	}
}

// Probed reports whether the node in a seat has acknowledged a probe that was sent after the given time.
func (h *History) Probed(seat int, after int64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := len(h.Probes) - 1; i >= 0 && h.Probes[i].Acked > after; i-- {
		if p := h.Probes[i]; p.Seat == seat && p.Sent > after {
			return true
		}
	}
	return false
}

// Time converts a time of the history to the time of day, as in the nodes' logs.
func (h *History) Time(at int64) time.Time { return h.start.Add(time.Duration(at)) }

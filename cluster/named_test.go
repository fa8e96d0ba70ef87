package cluster_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
)

// calling returns the reserve of a named operation whose key is its input, and the value of its guard.
func calling(key string) onced.ReserveRequest {
	r := payment(key, key)
	r.Lease, r.Timeout, r.Steps = 5*time.Second, time.Second, true
	r.Operation = &onced.Call{Name: "checkout", Account: "ann", Input: `"` + key + `"`}
	return r
}

// resumeDue polls a follower once, follows the offers, and waits until the next poll is due.
func (c *virtualCluster) resumeDue(limit int) (resumed []onced.Record) {
	c.t.Helper()
	n := c.nodes[(c.leader()+1)%3]
	due, err := n.Questions(c.t.Context(), onced.QuestionsRequest{Name: "checkout", Scope: id("").Scope, Operations: true, AllAccounts: true, Limit: limit})
	c.must(err)
	for _, q := range due.Questions {
		r := calling(string(q.Key))
		if q.Input != r.Operation.Input || q.Account != "ann" {
			c.t.Fatalf("the offer is %+v", q)
		}
		r.Operation, r.Subject = &onced.Call{Name: "checkout", Resume: q.Token}, nil
		granted, err := n.Reserve(c.t.Context(), r)
		c.must(err)
		resumed = append(resumed, granted.Record)
	}
	time.Sleep(due.PollAfter)
	return resumed
}

func (c *virtualCluster) wantStopped(key string, want onced.StopReason) {
	c.t.Helper()
	got, err := c.nodes[0].Get(c.t.Context(), onced.GetRequest{ID: id(key)})
	c.must(err)
	list, err := c.nodes[0].List(c.t.Context(), onced.ListRequest{AllTenants: true, Unfinished: true, Prefix: key, Exact: true})
	c.must(err)
	if got.Operation.Stopped != want || len(list.Records) != 1 || list.Records[0].Operation.Stopped != want {
		c.t.Errorf("%s has %+v, and the list %+v; want %q", key, got.Operation, list, want)
	}
}

func TestBacklogDrainsAtItsRate(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		const backlog = 200
		for i := range backlog {
			c.reserve(calling(fmt.Sprint("k", i)))
		}
		c.reserve(calling("last"))
		time.Sleep(2 * time.Minute)
		c.wantStopped("k199", onced.StoppedUnclaimed)
		c.wantReserve(0, payment("new", "last"), onced.CodeGuardUnknown)
		time.Sleep(5 * time.Second) // Each node has seen that.
		first := c.resumeDue(1)
		if len(first) != 1 || first[0].Key != "last" {
			c.t.Fatalf("got %+v, want the operation that has blocked a key", first)
		}
		c.complete(first[0], 200)
		c.wantStopped("k199", "") // It only waits for its turn.
		start, done := time.Now(), 0
		for done < backlog && time.Since(start) < time.Minute {
			for _, r := range c.resumeDue(16) {
				c.complete(r, 200)
				done++
			}
		}
		if took := time.Since(start); done != backlog || took < 2*time.Second || took > 4*time.Second {
			c.t.Errorf("%d operations took %v, want 100 per second", done, took)
		}
	})
}

// TestCrashingOperationStopsAlone has one input that kills its process, with all that runs there.
func TestCrashingOperationStopsAlone(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		for _, key := range []string{"a", "poison", "z"} {
			c.reserve(calling(key))
		}
		crashes, done := 1, 0
		for start := time.Now(); time.Since(start) < 2*time.Minute; {
			running := c.resumeDue(16)
			if slices.ContainsFunc(running, func(r onced.Record) bool { return r.Key == "poison" }) {
				crashes++
				continue
			}
			for _, r := range running {
				c.complete(r, 200)
				done++
			}
		}
		if c.wantStopped("poison", onced.StoppedByCrashes); crashes != 5 || done != 2 {
			c.t.Errorf("got %d crashes and %d finished operations, want 5 and 2", crashes, done)
		}
	})
}

func TestRetryWaitsForANamedOperation(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		r := calling("a")
		running := c.reserve(r)
		c.wantReserve(0, r, onced.CodePending)
		var holder sync.WaitGroup
		holder.Go(func() { time.Sleep(2 * time.Second); c.complete(running, 200) })
		r.Wait = 4 * time.Second
		if got, err := c.nodes[0].Reserve(c.t.Context(), r); !got.Replayed {
			c.t.Errorf("got %+v, %v; want a replay", got, err)
		}
		holder.Wait()
	})
}

// passOn reports that the holder of an operation cannot continue.
func (c *virtualCluster) passOn(r onced.Record) {
	_, err := c.nodes[0].Complete(c.t.Context(), onced.CompleteRequest{ID: r.ID, Token: r.Token, Unknown: true, Stop: true})
	c.must(err)
}

// TestPassedOperationReachesAnotherProcess has an old process that polls just before the new one.
func TestPassedOperationReachesAnotherProcess(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		c.passOn(c.reserve(calling("a")))
		ctx, finish := context.WithTimeout(c.t.Context(), 5*time.Minute)
		defer finish()
		var processes sync.WaitGroup
		for _, run := range []func(onced.Record){c.passOn, func(r onced.Record) { c.complete(r, 200); finish() }} {
			processes.Go(func() {
				for ctx.Err() == nil {
					for _, r := range c.resumeDue(16) {
						run(r)
					}
				}
			})
			time.Sleep(400 * time.Millisecond)
		}
		if processes.Wait(); ctx.Err() != context.Canceled {
			c.t.Error("the new process never got the operation")
		}
	})
}

func TestPassedOperationGoesLast(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		r := calling("passed")
		c.passOn(c.reserve(r))
		c.reserve(calling("crashed"))
		time.Sleep(10 * time.Second)
		if got := c.resumeDue(1); len(got) != 1 || got[0].Key != "crashed" {
			c.t.Errorf("got %+v, want the operation that has crashed", got)
		}
	})
}

func TestRetryTakesAPassedOperationIfNoProcessPolls(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		r := calling("a")
		c.passOn(c.reserve(r))
		c.wantReserve(0, r, onced.CodePending)
		start := time.Now()
		r.Wait = time.Minute
		if got := c.reserve(r); got.Attempt != 2 || time.Since(start) > 10*time.Second {
			c.t.Errorf("got attempt %d after %v", got.Attempt, time.Since(start))
		}
	})
}

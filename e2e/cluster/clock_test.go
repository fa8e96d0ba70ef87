//go:build e2e && linux

package cluster

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/faults"
)

// TestWrongClock runs a cluster in which the clock of one node is wrong by an hour. Leases and
// retention periods last as long as they should, whichever node leads.
func TestWrongClock(t *testing.T) {
	t.Parallel()
	testWrongClock(t, rig.Short)
}

func testWrongClock(t *testing.T, form rig.Form) {
	for _, offset := range []time.Duration{time.Hour, -time.Hour} {
		t.Run(offset.String(), func(t *testing.T) {
			t.Parallel()
			c := rig.StartCluster(t, func(n *harness.Node) {
				if n.Name == "n1" {
					control := faults.Files(n.Data)
					n.Env = control.Env()
					if err := control.SetClock(offset, 0); err != nil {
						t.Fatal(err)
					}
				}
			})
			long, err := c.Reserve(t.Context(), rig.Reservation("long", ""))
			c.Must(err)
			done := rig.Complete(c, "done", 2)
			for leaders := range form.Pick(2, 6) {
				wantDurations(t, c, fmt.Sprint(leaders))
				leader := c.AwaitLeader()
				c.Must(leader.Stop(harness.StopTimeout))
				c.AwaitLeader(leader)
				c.StartNodes(leader)
			}
			c.Verify([]rig.Written{{Key: "long", Token: long.Record.Token}, done})
		})
	}
}

// The cluster's clock may run 1 percent too fast and has a precision of one millisecond. On a busy
// machine, the test can notice the end of a lease late.
const (
	tolerance = 50 * time.Millisecond
	delay     = 3 * time.Second
)

// wantDurations verifies that a lease and a retention period of 2 seconds last for 2 seconds.
func wantDurations(t *testing.T, c *rig.Cluster, suffix string) {
	t.Helper()
	const duration = 2 * time.Second
	check := func(what string, before, after time.Time) {
		if d := time.Since(before); d < duration-tolerance {
			t.Errorf("%s of %s ended after %s", what, duration, d)
		}
		if d := time.Since(after); d > duration+delay {
			t.Errorf("%s of %s ended after %s", what, duration, d)
		}
	}
	var checks sync.WaitGroup
	checks.Go(func() {
		r := rig.Reservation("lease-"+suffix, "o")
		r.Lease = duration
		before := time.Now()
		_, err := c.Reserve(t.Context(), r)
		after := time.Now()
		for state := onced.StateInProgress; err == nil && state == onced.StateInProgress; time.Sleep(10 * time.Millisecond) {
			var record onced.Record
			record, err = c.Get(t.Context(), onced.GetRequest{ID: r.ID})
			state = record.State
		}
		if err != nil {
			t.Error(err)
		}
		check("a lease", before, after)
	})
	checks.Go(func() {
		r := rig.Reservation("retention-"+suffix, "o")
		r.Retention = duration
		first, err := c.Reserve(t.Context(), r)
		before := time.Now()
		if err == nil {
			_, err = c.Complete(t.Context(), onced.CompleteRequest{ID: r.ID, Token: first.Record.Token, Response: rig.Response(2)})
		}
		after := time.Now()
		for again := (onced.ReserveResult{Replayed: true}); err == nil && again.Replayed; time.Sleep(10 * time.Millisecond) {
			again, err = c.Reserve(t.Context(), rig.Reservation("retention-"+suffix, ""))
		}
		if err != nil {
			t.Error(err)
		}
		check("a retention period", before, after)
	})
	checks.Wait()
}

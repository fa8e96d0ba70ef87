//go:build e2e && linux

package storage

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/faults"
	"github.com/onced/onced/lab/testenv"
)

// smallLog makes nodes take snapshots often, so that a node that was down for a short time needs
// one.
func smallLog(n *harness.Node) { n.Env = append(n.Env, faults.LogBytes(64<<10)) }

// TestCrashes kills and stops nodes of one cluster in several ways. At the end, all nodes have
// everything that the cluster has ever acknowledged.
func TestCrashes(t *testing.T) {
	t.Parallel()
	testCrashes(t, rig.Short)
}

func testCrashes(t *testing.T, form rig.Form) {
	c := rig.StartCluster(t, smallLog)
	var records []rig.Written
	for _, test := range []struct {
		name string
		run  func(t *testing.T, c *rig.Cluster, form rig.Form) []rig.Written
	}{
		{"leader killed after each response", killAfterEachResponse},
		{"leader killed before responses", killBeforeResponses},
		{"all nodes killed under load", killAll},
		{"leader stopped under load", stopLeader},
	} {
		t.Run(test.name, func(t *testing.T) {
			shared := *c
			shared.T = t
			records = append(records, test.run(t, &shared, form)...)
		})
		if t.Failed() {
			return
		}
	}
	c.Verify(records)
}

// killAfterEachResponse kills the leader as soon as it has acknowledged a completion.
func killAfterEachResponse(t *testing.T, c *rig.Cluster, form rig.Form) (records []rig.Written) {
	for i := range form.Pick(6, 50) {
		key := fmt.Sprintf("acknowledged-%d", i)
		r, err := c.Reserve(t.Context(), rig.Reservation(key, "o-"+key))
		c.Must(err)
		leader := c.AwaitLeader()
		through := leader
		if i%2 == 1 {
			through = c.Except(leader)[0] // the follower forwards the call
		}
		record := rig.Written{Key: key, Token: r.Record.Token, Response: rig.Response(i)}
		_, err = c.Client([]string{"http://" + through.API}, 0).Complete(t.Context(), onced.CompleteRequest{ID: rig.ID(key), Token: record.Token, Response: record.Response})
		c.Must(err)
		leader.Kill()
		c.Must(leader.Start())
		records = append(records, record)
	}
	c.StartNodes()
	return records
}

// killBeforeResponses kills the leader while reserves are in flight. Each owner repeats its reserve
// and gets its reservation, even if the first response was lost.
func killBeforeResponses(t *testing.T, c *rig.Cluster, form rig.Form) (records []rig.Written) {
	lost := 0
	// On a busy machine, all calls of a round can finish before the kill.
	for round := 0; round < form.Pick(3, 12) || lost == 0 && round < 20; round++ {
		leader := c.AwaitLeader()
		urls := []string{"http://" + leader.API, "http://" + c.Except(leader)[0].API}
		first, errs := make([]onced.ReserveResult, 40), make([]error, 40)
		key := func(i int) string { return fmt.Sprintf("in-flight-%d-%d", round, i) }
		var callers sync.WaitGroup
		for i := range first {
			callers.Go(func() {
				time.Sleep(time.Duration(i) * 500 * time.Microsecond) // spreads the calls around the kill
				first[i], errs[i] = c.Client(urls[i%2:i%2+1], 1).Reserve(t.Context(), rig.Reservation(key(i), "o-"+key(i)))
			})
		}
		time.Sleep(time.Duration(4+3*(round%form.Pick(3, 12))) * time.Millisecond)
		leader.Kill()
		callers.Wait()
		for i := range first {
			again, err := c.Reserve(t.Context(), rig.Reservation(key(i), "o-"+key(i)))
			switch {
			case err != nil || again.Record.Attempt != 1:
				t.Errorf("%s: the owner's repeated reserve returned %+v, %v", key(i), again.Record, err)
			case errs[i] != nil:
				lost++
			case !again.Repeated || again.Record.Token != first[i].Record.Token:
				t.Errorf("%s: the first reserve returned token %d, the second %d", key(i), first[i].Record.Token, again.Record.Token)
			}
			records = append(records, rig.Written{Key: key(i), Token: again.Record.Token})
		}
		c.StartNodes(leader)
	}
	if lost == 0 {
		testenv.Inconclusive(t, "no kill cut off the response to a reserve")
	}
	return records
}

func killAll(t *testing.T, c *rig.Cluster, form rig.Form) (records []rig.Written) {
	for round := range form.Pick(1, 3) {
		w := c.Write(fmt.Sprintf("all-%d", round))
		w.Wait(100)
		c.Kill()
		c.StartNodes()
		w.Stop()
		records = append(records, w.Acknowledged()...)
	}
	return records
}

// stopLeader stops the leader with SIGTERM. Another node takes over without an interruption that
// clients notice.
func stopLeader(t *testing.T, c *rig.Cluster, form rig.Form) (records []rig.Written) {
	for round := range form.Pick(1, 3) {
		w := c.Write(fmt.Sprintf("stopped-%d", round))
		w.Wait(50)
		leader := c.AwaitLeader()
		c.Must(leader.Signal(syscall.SIGTERM))
		c.AwaitLeader(leader)
		rig.WantExit(t, &leader.Process, 0)
		w.Wait(50)
		if r := w.Stop(); r.Stall > 5*time.Second {
			t.Errorf("no write succeeded for %s", r.Stall)
		}
		c.StartNodes(leader)
		records = append(records, w.Acknowledged()...)
	}
	return records
}

// TestKilledDuringSnapshot stops a node until it needs a snapshot, and kills it while it receives
// one.
func TestKilledDuringSnapshot(t *testing.T) {
	t.Parallel()
	testKilledDuringSnapshot(t, rig.Short)
}

func testKilledDuringSnapshot(t *testing.T, form rig.Form) {
	c := rig.StartCluster(t, smallLog)
	// On a busy machine, the node can install the whole snapshot before the test notices it.
	for attempt := range 5 {
		behind := c.Except(c.AwaitLeader())[0]
		records := fallBehind(c, behind, fmt.Sprint("missed-", attempt))
		interrupted := killDuringSnapshot(c, behind, form)
		c.StartNodes(behind)
		c.Verify(records)
		if interrupted {
			return
		}
	}
	testenv.Inconclusive(t, "the node was never killed while it received a snapshot")
}

// fallBehind kills a node, and writes records until it needs a snapshot.
func fallBehind(c *rig.Cluster, behind *harness.Node, prefix string) []rig.Written {
	t := c.T
	before, err := behind.Checksum(t.Context())
	c.Must(err)
	behind.Kill()
	w := c.Write(prefix)
	rig.Eventually(t, func() error {
		for _, n := range c.Except(behind) {
			m, err := n.Metrics(t.Context())
			if err != nil {
				return err
			}
			// A leader keeps at least 64 entries behind a snapshot.
			if index := uint64(m["onced_last_snapshot_index"]); index < before.Index+200 {
				return fmt.Errorf("the last snapshot of %s is at index %d", n.Name, index)
			}
		}
		return nil
	})
	w.Wait(100)
	w.Stop()
	return w.Acknowledged()
}

// killDuringSnapshot starts and kills a node several times. It reports whether the node was
// receiving a snapshot at one of these times.
func killDuringSnapshot(c *rig.Cluster, behind *harness.Node, form rig.Form) (interrupted bool) {
	t := c.T
	for try := range form.Pick(2, 8) {
		start := time.Now()
		c.Must(behind.Start())
		partial := func() bool { // ignores what the previous try has left behind
			files, _ := filepath.Glob(filepath.Join(behind.Data, "snapshots", "*.tmp"))
			return slices.ContainsFunc(files, func(file string) bool {
				info, err := os.Stat(file)
				return err == nil && info.ModTime().After(start)
			})
		}
		ready := false
		for ; !partial() && !ready; time.Sleep(time.Millisecond) {
			if time.Since(start) > rig.Timeout {
				t.Fatalf("%s neither receives a snapshot nor becomes ready", behind.Name)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			ready = behind.Get(ctx, "/readyz", nil) == nil
			cancel()
		}
		time.Sleep(time.Duration(try*try) * 4 * time.Millisecond)
		if partial() {
			interrupted = true
		}
		behind.Kill()
	}
	return interrupted
}

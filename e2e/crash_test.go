//go:build linux

package e2e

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
	"github.com/onced/onced/lab/faults"
	"github.com/onced/onced/lab/nodes"
)

// smallLog makes nodes take snapshots often, so that a node that was down for a short time needs
// one.
func smallLog(n *nodes.Node) { n.Env = append(n.Env, faults.LogBytes(64<<10)) }

// TestCrashes kills and stops nodes of one cluster in several ways. At the end, all nodes have
// everything that the cluster has ever acknowledged.
func TestCrashes(t *testing.T) {
	t.Parallel()
	c := startCluster(t, smallLog)
	var records []written
	for _, test := range []struct {
		name string
		run  func(t *testing.T, c *cluster) []written
	}{
		{"leader killed after each response", killAfterEachResponse},
		{"leader killed before responses", killBeforeResponses},
		{"all nodes killed under load", killAll},
		{"leader stopped under load", stopLeader},
	} {
		t.Run(test.name, func(t *testing.T) {
			shared := *c
			shared.t = t
			records = append(records, test.run(t, &shared)...)
		})
		if t.Failed() {
			return
		}
	}
	c.verify(records)
}

// killAfterEachResponse kills the leader as soon as it has acknowledged a completion.
func killAfterEachResponse(t *testing.T, c *cluster) (records []written) {
	for i := range rounds(6, 50) {
		key := fmt.Sprintf("acknowledged-%d", i)
		r, err := c.Reserve(t.Context(), reservation(key, "o-"+key))
		c.must(err)
		leader := c.leader()
		through := leader
		if i%2 == 1 {
			through = c.Except(leader)[0] // the follower forwards the call
		}
		record := written{key, r.Record.Token, response(i)}
		_, err = c.client([]string{"http://" + through.API}, 0).Complete(t.Context(), onced.CompleteRequest{ID: id(key), Token: record.token, Response: record.response})
		c.must(err)
		leader.Kill()
		c.must(leader.Start())
		records = append(records, record)
	}
	c.start()
	return records
}

// killBeforeResponses kills the leader while reserves are in flight. Each owner repeats its reserve
// and gets its reservation, even if the first response was lost.
func killBeforeResponses(t *testing.T, c *cluster) (records []written) {
	lost := 0
	// On a busy machine, all calls of a round can finish before the kill.
	for round := 0; round < rounds(3, 12) || lost == 0 && round < 20; round++ {
		leader := c.leader()
		urls := []string{"http://" + leader.API, "http://" + c.Except(leader)[0].API}
		first, errs := make([]onced.ReserveResult, 40), make([]error, 40)
		key := func(i int) string { return fmt.Sprintf("in-flight-%d-%d", round, i) }
		var callers sync.WaitGroup
		for i := range first {
			callers.Go(func() {
				time.Sleep(time.Duration(i) * 500 * time.Microsecond) // spreads the calls around the kill
				first[i], errs[i] = c.client(urls[i%2:i%2+1], 1).Reserve(t.Context(), reservation(key(i), "o-"+key(i)))
			})
		}
		time.Sleep(time.Duration(4+3*(round%rounds(3, 12))) * time.Millisecond)
		leader.Kill()
		callers.Wait()
		for i := range first {
			again, err := c.Reserve(t.Context(), reservation(key(i), "o-"+key(i)))
			switch {
			case err != nil || again.Record.Attempt != 1:
				t.Errorf("%s: the owner's repeated reserve returned %+v, %v", key(i), again.Record, err)
			case errs[i] != nil:
				lost++
			case !again.Repeated || again.Record.Token != first[i].Record.Token:
				t.Errorf("%s: the first reserve returned token %d, the second %d", key(i), first[i].Record.Token, again.Record.Token)
			}
			records = append(records, written{key: key(i), token: again.Record.Token})
		}
		c.start(leader)
	}
	if lost == 0 {
		t.Error("every reserve got a response, so this test verified nothing")
	}
	return records
}

func killAll(t *testing.T, c *cluster) (records []written) {
	for round := range rounds(1, 3) {
		w := c.write(fmt.Sprintf("all-%d", round))
		w.wait(100)
		c.Kill()
		c.start()
		w.stop()
		records = append(records, w.acknowledged()...)
	}
	return records
}

// stopLeader stops the leader with SIGTERM. Another node takes over without an interruption that
// clients notice.
func stopLeader(t *testing.T, c *cluster) (records []written) {
	for round := range rounds(1, 3) {
		w := c.write(fmt.Sprintf("stopped-%d", round))
		w.wait(50)
		leader := c.leader()
		c.must(leader.Signal(syscall.SIGTERM))
		c.leader(leader)
		wantExit(t, &leader.Process, 0)
		w.wait(50)
		if r := w.stop(); r.Stall > 5*time.Second {
			t.Errorf("no write succeeded for %s", r.Stall)
		}
		c.start(leader)
		records = append(records, w.acknowledged()...)
	}
	return records
}

// TestKilledDuringSnapshot stops a node until it needs a snapshot, and kills it while it receives
// one.
func TestKilledDuringSnapshot(t *testing.T) {
	t.Parallel()
	c := startCluster(t, smallLog)
	// On a busy machine, the node can install the whole snapshot before the test notices it.
	for attempt := range 5 {
		behind := c.Except(c.leader())[0]
		records := fallBehind(c, behind, fmt.Sprint("missed-", attempt))
		interrupted := killDuringSnapshot(c, behind)
		c.start(behind)
		c.verify(records)
		if interrupted {
			return
		}
	}
	t.Error("the node was never killed while it received a snapshot, so this test verified nothing")
}

// fallBehind kills a node, and writes records until it needs a snapshot.
func fallBehind(c *cluster, behind *nodes.Node, prefix string) []written {
	t := c.t
	before, err := behind.Checksum(t.Context())
	c.must(err)
	behind.Kill()
	w := c.write(prefix)
	eventually(t, func() error {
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
	w.wait(100)
	w.stop()
	return w.acknowledged()
}

// killDuringSnapshot starts and kills a node several times. It reports whether the node was
// receiving a snapshot at one of these times.
func killDuringSnapshot(c *cluster, behind *nodes.Node) (interrupted bool) {
	t := c.t
	for try := range rounds(2, 8) {
		start := time.Now()
		c.must(behind.Start())
		partial := func() bool { // ignores what the previous try has left behind
			files, _ := filepath.Glob(filepath.Join(behind.Data, "snapshots", "*.tmp"))
			return slices.ContainsFunc(files, func(file string) bool {
				info, err := os.Stat(file)
				return err == nil && info.ModTime().After(start)
			})
		}
		ready := false
		for end := time.Now().Add(timeout); !partial() && !ready && time.Now().Before(end); time.Sleep(time.Millisecond) {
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

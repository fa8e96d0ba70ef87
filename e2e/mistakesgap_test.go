//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/lab/nodes"
)

// TestMistakeRestore restores an older backup while clients pay and retry, and kills the new leader during the gap. Some
// payments are in flight at the bank across the restore. The backup knows half of them.
func TestMistakeRestore(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	c := startWithGateways(t, 3, b.block(accountRoute("/pay")))
	payers := b.startCrowd("/pay", c.Nodes...)
	payers.wait()
	known, absent := payments("/pay", "known"), payments("/pay", "absent")
	b.startSlow(known, c.Nodes...)
	file := filepath.Join(c.dir, "backup")
	c.succeed("backup", file)
	payers.wait()
	b.startSlow(absent, c.Nodes...)

	c.Kill()
	for _, n := range c.Nodes {
		c.must(os.Rename(n.Data, n.Data+".old"))
		n.Settings["replace"] = n.Name
	}
	first := c.Nodes[0]
	restored := run(t, "restore", "--data-dir", first.Data, "--node-id", first.Name, file).want(t, 0)
	b.finishSlow(time.Now())
	c.start(first)
	slow := b.retryMeanwhile(slices.Concat(known, absent), c.Nodes...)
	c.start()
	c.awaitVoters(3)
	payers.wait()
	c.killLeader(payers)
	slow()
	payers.stop()
	restored.want(t, 0, "starts with a gap", "new keys wait for up to 6s")
}

// retryMeanwhile retries payments in the background. It returns a function that verifies that each was charged once.
func (b *bank) retryMeanwhile(list []payment, gateways ...*nodes.Node) (verify func()) {
	done := make(chan string, len(list))
	for _, p := range list {
		go func() { done <- b.judge(p, p.settle(gateways...)) }()
	}
	return func() {
		b.t.Helper()
		faults := map[string]int{}
		for range list {
			faults[<-done]++
		}
		if faults[""] != len(list) {
			delete(faults, "")
			b.t.Errorf("of %d payments in flight: %v", len(list), faults)
		}
	}
}

// awaitVoters waits until the cluster has a number of voters.
func (c *cluster) awaitVoters(count int) {
	c.t.Helper()
	eventually(c.t, func() error {
		s, err := c.leader().Status(c.t.Context())
		voters := 0
		for _, m := range s.Members {
			if m.Voter {
				voters++
			}
		}
		if voters != count {
			return fmt.Errorf("the members are %v: %w", s.Members, err)
		}
		return nil
	})
}

// TestMistakeRecover recovers a node that has missed some payments. Its subtests run during the resulting gap.
func TestMistakeRecover(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	c := startWithGateways(t, 3, b.block(accountRoute("/pay"), lookupRoute("/shared", "/anyone"), plainRoute("/plain")))
	b.wantOnce(t, payments("/pay", "common"), c.Nodes...)
	n := c.Except(c.leader())[0]
	clusterID := c.clusterIDOf(n)
	n.Kill()
	missed, unclear := payments("/pay", "missed"), payment{"ann", "/pay", "unclear"}
	shared, separate := payment{"ann", "/shared", "order-42"}, payment{"ann", "/pay", "order-43"}
	b.wantOnce(t, append(missed, unclear, shared, separate), c.Except(n)...)
	c.Kill()
	recovered := run(t, "recover", "--data-dir", n.Data, "--node-id", n.Name, "--yes", clusterID).want(t, 0)
	c.Nodes = []*nodes.Node{n}
	c.start()

	t.Run("retries", func(t *testing.T) { b.wantOnce(t, missed, n) })
	t.Run("a lookup that tells accounts apart", func(t *testing.T) {
		b.wantOnce(t, []payment{{"bob", "/pay", separate.key}}, n)
		b.wantOnce(t, []payment{separate}, n)
	})
	t.Run("a lookup that ignores accounts", func(t *testing.T) {
		other := payment{"bob", "/shared", shared.key}
		for _, p := range []payment{shared, other} {
			if r := p.settle(n); r.code() != "outcome_unknown" || b.count(shared) != 1 || b.count(other) != 0 {
				t.Fatalf("%v: %s; ann has %d charges, and bob has %d", p, r, b.count(shared), b.count(other))
			}
		}
		c.succeed("keys", "resolve", "--tenant", "bob", other.key, "--outcome", "released", "--reason", "the charge is for ann")
		b.wantOnce(t, []payment{other, other}, n)
		if r := shared.settle(n); r.code() != "outcome_unknown" || b.count(shared) != 1 {
			t.Errorf("after the release of bob's key, ann has %d charges and gets %s", b.count(shared), r)
		}
	})
	t.Run("a failing lookup", func(t *testing.T) {
		list := []payment{unclear, {"ann", "/pay", "new"}}
		for _, p := range list {
			b.locked(func() { b.failing[p.key] = true })
			before := b.count(p)
			for range 3 {
				if r := p.send(n); r.advice() != "same_key" || b.count(p) != before {
					t.Fatalf("%v had %d charges, and has %d after %s", p, before, b.count(p), r)
				}
			}
		}
		b.locked(func() { clear(b.failing) })
		b.wantOnce(t, list, n)
	})
	if t.Failed() {
		return
	}
	recovered.want(t, 0, "starts with a gap", `"POST /plain", which has no lookup`)
	c.await([]string{"status"}, "has a gap", `no lookup protects the route "POST /plain"`, "onced import")
	c.operate("gap", "end", "--yes").want(t, 0, "RUNS AGAIN", "The gap has ended")
	after := payments("/pay", "after")
	b.wantOnce(t, after, n)
	b.locked(func() {
		if !slices.ContainsFunc(after, func(p payment) bool { return b.lookups[p.key] == 0 }) {
			t.Error("after the end of the gap, the gateway still asks before each payment")
		}
	})
	if status := c.operate("status"); strings.Contains(status.text, "gap") {
		t.Errorf("after the end of the gap, the status is:\n%s", status.text)
	}
}

// TestMistakeRevertedDisk loses keys as TestLastCopy does. Once the node with the last copy has reported that, the others
// ask the bank.
func TestMistakeRevertedDisk(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	c := startWithGateways(t, 3, b.block(accountRoute("/pay")))
	b.wantOnce(t, payments("/pay", "common"), c.Nodes...)
	last := c.leader()
	behind, reverted := c.Except(last)[0], c.Except(last)[1]
	c.verify(nil)
	reverted.Kill()
	c.must(os.CopyFS(reverted.Data+".old", os.DirFS(reverted.Data)))
	c.start(reverted)
	behind.Kill()
	lost := payments("/pay", "lost")
	b.wantOnce(t, lost, last)
	// After an election on a busy machine, it must first hear of the commit.
	run(t, "keys", "get", "--tenant", lost[0].account, lost[0].key, nodesFlag(last)).want(t, 0)
	c.Kill(last, reverted)
	c.must(os.RemoveAll(reverted.Data))
	c.must(os.Rename(reverted.Data+".old", reverted.Data))
	c.start(behind, reverted)
	b.wantOnce(t, payments("/pay", "later"), behind)

	c.must(last.Start())
	if remembersRoutes() {
		c.await([]string{"status"}, last.Name+" has stopped replicating", "has a gap")
	}
	b.wantOnce(t, lost, behind, reverted)
}

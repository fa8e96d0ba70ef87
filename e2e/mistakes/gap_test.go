//go:build e2e && linux

package mistakes

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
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
	file := filepath.Join(c.Dir, "backup")
	c.Succeed("backup", file)
	payers.wait()
	b.startSlow(absent, c.Nodes...)

	c.Kill()
	for _, n := range c.Nodes {
		c.Must(os.Rename(n.Data, n.Data+".old"))
		n.Settings["replace"] = n.Name
	}
	first := c.Nodes[0]
	restored := rig.Run(t, "restore", "--data-dir", first.Data, "--node-id", first.Name, file).Want(t, 0)
	b.finishSlow(time.Now())
	c.StartNodes(first)
	slow := b.retryMeanwhile(slices.Concat(known, absent), c.Nodes...)
	c.StartNodes()
	awaitVoters(c, 3)
	payers.wait()
	killLeader(c, payers)
	slow()
	payers.stop()
	restored.Want(t, 0, "starts with a gap", "new keys wait for up to 6s")
}

// retryMeanwhile retries payments in the background. It returns a function that verifies that each was charged once.
func (b *bank) retryMeanwhile(list []payment, gateways ...*harness.Node) (verify func()) {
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
func awaitVoters(c *rig.Cluster, count int) {
	c.T.Helper()
	rig.Eventually(c.T, func() error {
		s, err := c.AwaitLeader().Status(c.T.Context())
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
	n := c.Except(c.AwaitLeader())[0]
	clusterID := c.ClusterIDOf(n)
	n.Kill()
	missed, unclear := payments("/pay", "missed"), payment{"ann", "/pay", "unclear"}
	shared, separate := payment{"ann", "/shared", "order-42"}, payment{"ann", "/pay", "order-43"}
	b.wantOnce(t, append(missed, unclear, shared, separate), c.Except(n)...)
	c.Kill()
	recovered := rig.Run(t, "recover", "--data-dir", n.Data, "--node-id", n.Name, "--yes", clusterID).Want(t, 0)
	c.Nodes = []*harness.Node{n}
	c.StartNodes()

	t.Run("retries", func(t *testing.T) { b.wantOnce(t, missed, n) })
	t.Run("a lookup that tells accounts apart", func(t *testing.T) {
		b.wantOnce(t, []payment{{"bob", "/pay", separate.key}}, n)
		b.wantOnce(t, []payment{separate}, n)
	})
	t.Run("a lookup that ignores accounts", func(t *testing.T) {
		other := payment{"bob", "/shared", shared.key}
		for _, p := range []payment{shared, other} {
			if r := p.settle(n); r.Code() != "outcome_unknown" || b.count(shared) != 1 || b.count(other) != 0 {
				t.Fatalf("%v: %s; ann has %d charges, and bob has %d", p, r, b.count(shared), b.count(other))
			}
		}
		c.Succeed("keys", "resolve", "--tenant", "bob", other.key, "--outcome", "released", "--reason", "the charge is for ann")
		b.wantOnce(t, []payment{other, other}, n)
		if r := shared.settle(n); r.Code() != "outcome_unknown" || b.count(shared) != 1 {
			t.Errorf("after the release of bob's key, ann has %d charges and gets %s", b.count(shared), r)
		}
	})
	t.Run("a failing lookup", func(t *testing.T) {
		list := []payment{unclear, {"ann", "/pay", "new"}}
		for _, p := range list {
			b.locked(func() { b.failing[p.key] = true })
			before := b.count(p)
			for range 3 {
				if r := p.send(n); r.Advice() != "same_key" || b.count(p) != before {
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
	recovered.Want(t, 0, "starts with a gap", `"POST /plain", which has no lookup`)
	c.Await([]string{"status"}, "has a gap", `no lookup protects the route "POST /plain"`, "onced import")
	c.Operate("gap", "end", "--yes").Want(t, 0, "RUNS AGAIN", "The gap has ended")
	after := payments("/pay", "after")
	b.wantOnce(t, after, n)
	b.locked(func() {
		if !slices.ContainsFunc(after, func(p payment) bool { return b.lookups[p.key] == 0 }) {
			t.Error("after the end of the gap, the gateway still asks before each payment")
		}
	})
	if status := c.Operate("status"); strings.Contains(status.Text, "gap") {
		t.Errorf("after the end of the gap, the status is:\n%s", status.Text)
	}
}

// TestMistakeRevertedDisk loses keys as TestLastCopy does. Once the node with the last copy has reported that, the others
// ask the bank.
func TestMistakeRevertedDisk(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	c := startWithGateways(t, 3, b.block(accountRoute("/pay")))
	b.wantOnce(t, payments("/pay", "common"), c.Nodes...)
	last := c.AwaitLeader()
	behind, reverted := c.Except(last)[0], c.Except(last)[1]
	c.Verify(nil)
	reverted.Kill()
	c.Must(os.CopyFS(reverted.Data+".old", os.DirFS(reverted.Data)))
	c.StartNodes(reverted)
	behind.Kill()
	lost := payments("/pay", "lost")
	b.wantOnce(t, lost, last)
	// After an election on a busy machine, it must first hear of the commit.
	rig.Run(t, "keys", "get", "--tenant", lost[0].account, lost[0].key, rig.NodesFlag(last)).Want(t, 0)
	c.Kill(last, reverted)
	c.Must(os.RemoveAll(reverted.Data))
	c.Must(os.Rename(reverted.Data+".old", reverted.Data))
	c.StartNodes(behind, reverted)
	b.wantOnce(t, payments("/pay", "later"), behind)

	c.Must(last.Start())
	if remembersRoutes() {
		c.Await([]string{"status"}, last.Name+" has stopped replicating", "has a gap")
	}
	b.wantOnce(t, lost, behind, reverted)
}

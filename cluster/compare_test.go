package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/tamper"
)

func keepDefaults(*cluster.Config) {}

// shortLog makes a node need a copy of the table after a short absence; see compactLogs.
func shortLog(c *cluster.Config) { c.TrailingBytes = 1 }

// compactLogs writes through the leader until the running nodes no longer have their present log.
func (c *virtualCluster) compactLogs() {
	c.t.Helper()
	write := redistable.WriteValuesRequest{Tenant: "t", Scope: "0", Writes: []redistable.ValueWrite{{Key: "filler", Action: redistable.SetValue}}}
	for range 100 {
		if _, err := c.nodes[c.leader()].WriteValues(context.Background(), write); err != nil {
			c.t.Fatal(err)
		}
	}
	time.Sleep(time.Second)
	for _, n := range c.nodes {
		if n != nil {
			if err := n.TakeSnapshot(); err != nil {
				c.t.Fatal(err)
			}
		}
	}
}

// loseRow makes the nodes lose the completed key "lost".
func (c *virtualCluster) loseRow(nodes ...int) {
	c.t.Helper()
	for _, i := range nodes {
		if err := tamper.LoseRow(c.nodes[i], id("lost")); err != nil {
			c.t.Fatal(err)
		}
	}
}

// startReplacement starts a node with an empty directory in the place of node i.
func (c *virtualCluster) startReplacement(i int) {
	c.t.Helper()
	c.dirs[i] += "-new"
	c.alsoAdjust(func(_ int, cfg *cluster.Config) { cfg.Replace = cfg.NodeID })
	c.start(i)
}

// loseAndRetry makes node i lose a completed key, and retries that key through it. It returns the time of the retry.
func (c *virtualCluster) loseAndRetry(i int) time.Time {
	c.t.Helper()
	write(c.t, c.nodes[c.leader()], "lost")
	time.Sleep(2500 * time.Millisecond)
	c.loseRow(i)
	if _, err := c.nodes[i].Reserve(context.Background(), onced.ReserveRequest{ID: id("lost"), Fingerprint: "f"}); err != nil {
		c.t.Fatal(err)
	}
	return time.Now()
}

// incident returns the finding of node i about tables that differ, or "".
func (c *virtualCluster) incident(i int) string {
	for _, f := range c.nodes[i].Findings() {
		if f.Kind == admin.FindingTablesDiffer {
			return f.Text
		}
	}
	return ""
}

// checkIncident verifies that each running node reports an incident whose text contains want.
// If want is empty, no node may report one.
func (c *virtualCluster) checkIncident(want string) {
	c.t.Helper()
	for i, n := range c.nodes {
		if n == nil {
			continue
		}
		if got := c.incident(i); !strings.Contains(got, want) || (got == "") != (want == "") {
			c.t.Fatalf("%s reports %q, want %q", c.peers[i].ID, got, want)
		}
	}
}

// checkOutvoted waits until node i has stopped at a verdict, and shuts it down.
func (c *virtualCluster) checkOutvoted(i int) {
	c.t.Helper()
	if err := c.waitStopped(i); !errors.Is(err, fsm.ErrDiverged) || !strings.Contains(err.Error(), "#tables-differ") {
		c.t.Fatalf("%s has stopped with the error %v, want ErrDiverged and its advice", c.peers[i].ID, err)
	}
	c.stop(i)
}

// checkRefusal verifies why each running node refuses a new key. "" means that all accept one.
func (c *virtualCluster) checkRefusal(want string) {
	c.t.Helper()
	for i, n := range c.nodes {
		if n == nil {
			continue
		}
		_, err := n.Reserve(context.Background(), onced.ReserveRequest{ID: id(fmt.Sprint("new-", i, time.Now().UnixNano())), Fingerprint: "f"})
		if (err == nil) != (want == "") || (err != nil && onced.AsProblem(err).Refused != want) {
			c.t.Fatalf("%s: got the error %v, want the refusal %q", c.peers[i].ID, err, want)
		}
	}
}

// TestWrongNodeIsOutvoted writes a key every 10 ms while one node lacks a row. A wrong leader acknowledges completions that
// its followers reject, so only the time until the verdict limits the damage.
func TestWrongNodeIsOutvoted(t *testing.T) {
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			inVirtualTime(t, keepDefaults, func(c *virtualCluster) {
				leader := c.leader()
				wrong := map[string]int{"leader": leader, "follower": c.follower()}[role]
				damaged := c.loseAndRetry(wrong)
				var acknowledged []string
				for i := 0; c.nodes[wrong].Err() == nil && i < 1000; i++ {
					key := fmt.Sprint("k", i)
					reserved, err := c.nodes[leader].Reserve(context.Background(), onced.ReserveRequest{ID: id(key), Fingerprint: "f"})
					if err == nil {
						_, err = c.nodes[leader].Complete(context.Background(), onced.CompleteRequest{ID: id(key), Token: reserved.Record.Token, Response: response(key)})
					}
					if err == nil {
						acknowledged = append(acknowledged, key)
					}
					time.Sleep(10 * time.Millisecond)
				}
				stopped := time.Now()
				if took := stopped.Sub(damaged); took > 1100*time.Millisecond {
					t.Errorf("the node has run for another %v", took)
				}
				c.checkOutvoted(wrong)
				intact := c.leader()
				spoiled := slices.DeleteFunc(acknowledged, func(key string) bool {
					record, err := c.nodes[intact].Get(context.Background(), onced.GetRequest{ID: id(key)})
					return err == nil && record.State == onced.StateCompleted
				})
				if (len(spoiled) > 0) != (role == "leader") || len(spoiled) > 110 {
					t.Errorf("%d acknowledged keys are not completed", len(spoiled))
				}
				c.checkIncident("the majority outvoted " + c.peers[wrong].ID + ";")
				c.checkRefusal("")
				period := regexp.MustCompile(`from (\S+) to (\S+) are`).FindStringSubmatch(c.incident(intact))
				if period == nil {
					t.Fatalf("got no period in %q", c.incident(intact))
				}
				from, _ := time.Parse(time.RFC3339, period[1])
				to, _ := time.Parse(time.RFC3339, period[2])
				if from.After(damaged) || to.Before(stopped.Add(-20*time.Millisecond)) || to.Sub(from) > 6*time.Second {
					t.Errorf("got the period %q for damage from %v to %v", period[0], damaged.UTC(), stopped.UTC())
				}
			})
		})
	}
}

// TestIncidentLastsUntilCleared restarts the outvoted node, and then all nodes.
func TestIncidentLastsUntilCleared(t *testing.T) {
	inVirtualTime(t, keepDefaults, func(c *virtualCluster) {
		wrong := c.leader()
		c.loseAndRetry(wrong)
		c.checkOutvoted(wrong)
		c.start(wrong)
		c.checkOutvoted(wrong) // Its shutdown has flushed the damage.
		want := c.incident(c.leader())
		c.stopAll()
		intact := []int{(wrong + 1) % 3, (wrong + 2) % 3}
		for _, i := range intact {
			c.start(i)
		}
		c.waitReady()
		time.Sleep(time.Minute)
		c.checkIncident("outvoted")
		c.checkIncident(want)
		if page, err := c.nodes[c.leader()].Export(context.Background(), "dg"); err != nil || len(page.Items) > 0 { // the values
			t.Errorf("the export has %+v, %v; want no incident", page.Items, err)
		}

		cleared, err := c.nodes[intact[0]].ClearIncident(context.Background())
		if err != nil || cleared == "" || !strings.HasPrefix(want, cleared) {
			t.Fatalf("cleared %q, %v; want the beginning of %q", cleared, err, want)
		}
		time.Sleep(time.Minute)
		c.checkIncident("")
		if cleared, err := c.nodes[intact[1]].ClearIncident(context.Background()); cleared != "" || err != nil {
			t.Errorf("cleared %q, %v again", cleared, err)
		}
	})
}

// splitWithoutThird stops a follower, and makes the leader differ from the other one.
func (c *virtualCluster) splitWithoutThird() (leader, follower, third int) {
	c.t.Helper()
	leader = c.leader()
	follower, third = (leader+1)%3, (leader+2)%3
	write(c.t, c.nodes[leader], "earlier")
	time.Sleep(2 * time.Second)
	c.stop(third)
	c.loseAndRetry(leader)
	time.Sleep(1100 * time.Millisecond)
	c.checkIncident("start each node that is down")
	c.checkRefusal(onced.RefusedTablesDiffer)
	return leader, follower, third
}

func TestThirdNodeDecides(t *testing.T) {
	inVirtualTime(t, keepDefaults, func(c *virtualCluster) {
		logs := []*logBuffer{c.captureLog(0), c.captureLog(1), c.captureLog(2)}
		c.stopAll()
		for i := range c.nodes {
			c.start(i)
		}
		c.waitReady()
		leader, follower, third := c.splitWithoutThird()
		if want := "tables differ and no majority agrees\" entry="; !strings.Contains(logs[leader].String(), want) {
			t.Errorf("the leader has not logged %q", want)
		}
		c.checkReserve(follower, "earlier", "replayed")
		if _, err := c.nodes[leader].ClearIncident(context.Background()); codeOf(err) != onced.CodeInvalidRequest {
			t.Errorf("clearing an undecided incident: got the error %v", err)
		}
		c.stopAll()
		c.start(leader)
		c.start(follower)
		c.waitReady()
		c.checkRefusal(onced.RefusedTablesDiffer) // before the new leader's first comparison
		time.Sleep(time.Minute)
		c.checkRefusal(onced.RefusedTablesDiffer)

		c.start(third)
		c.checkOutvoted(leader)
		c.leader()
		c.waitReady()
		c.checkIncident("outvoted " + c.peers[leader].ID + ";")
		c.checkRefusal("")
	})
}

// TestCopyDoesNotDecide has the third node return after the others have deleted the log that it needs. A copy of the
// leader's table would outvote the intact follower.
func TestCopyDoesNotDecide(t *testing.T) {
	inVirtualTime(t, shortLog, func(c *virtualCluster) {
		leader, follower, third := c.splitWithoutThird()
		c.compactLogs()
		c.start(third)
		time.Sleep(time.Minute)
		if err := errors.Join(c.nodes[leader].Err(), c.nodes[follower].Err()); err != nil || c.nodes[third].Ready() == nil {
			t.Fatalf("got the error %v, and the third node has the state %v", err, c.nodes[third].Ready())
		}
		c.checkRefusal(onced.RefusedTablesDiffer)
		for _, i := range []int{leader, follower} { // Nothing could be committed afterward.
			if err := c.nodes[follower].RemoveMember(context.Background(), c.peers[i].ID, true); !strings.Contains(fmt.Sprint(err), "first remove") {
				t.Fatalf("removing %s before the third node: got the error %v", c.peers[i].ID, err)
			}
		}

		for _, i := range []int{third, leader} { // The operator chooses the follower.
			if err := c.nodes[follower].RemoveMember(context.Background(), c.peers[i].ID, false); err != nil {
				t.Fatal(err)
			}
		}
		c.waitStopped(leader)
		c.stop(leader)
		c.stop(third)
		c.leader()
		time.Sleep(2 * time.Second)
		c.checkIncident("tables differed;")
		c.checkRefusal("")
		c.checkReserve(follower, "lost", "replayed")
	})
}

// TestReplacementDoesNotDecide replaces the third node, whose successor needs a copy of the leader's table.
func TestReplacementDoesNotDecide(t *testing.T) {
	inVirtualTime(t, shortLog, func(c *virtualCluster) {
		_, _, third := c.splitWithoutThird()
		c.compactLogs()
		c.startReplacement(third)
		time.Sleep(90 * time.Second)
		c.checkRefusal(onced.RefusedTablesDiffer)
	})
}

// TestRemovalNeedsNodesThatCanCatchUp has four of five nodes disagree. One of them falls behind after the last mark.
func TestRemovalNeedsNodesThatCanCatchUp(t *testing.T) {
	withVirtualNodes(t, 5, shortLog, func(c *virtualCluster) {
		leader := c.leader()
		copied, behind, down := (leader+1)%5, (leader+2)%5, (leader+3)%5
		write(t, c.nodes[leader], "lost")
		c.waitEqualTables()
		c.stop(down)
		c.loseRow(leader, copied)
		if _, err := c.nodes[leader].Reserve(context.Background(), onced.ReserveRequest{ID: id("lost"), Fingerprint: "f"}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		c.stop(behind)
		c.compactLogs()
		c.start(behind)
		time.Sleep(20 * time.Second)
		if err := c.nodes[leader].RemoveMember(context.Background(), c.peers[copied].ID, false); !strings.Contains(fmt.Sprint(err), "first remove") {
			t.Errorf("removing a node that each commit needs: got the error %v", err)
		}
		if err := c.nodes[leader].RemoveMember(context.Background(), c.peers[down].ID, false); err != nil {
			t.Error(err)
		}
	})
}

// outvoteIntactNode makes two nodes lose the same row, as if one had a copy of the other. It returns the third, which has stopped.
func (c *virtualCluster) outvoteIntactNode() int {
	c.t.Helper()
	leader := c.leader()
	copied, intact := (leader+1)%3, (leader+2)%3
	write(c.t, c.nodes[leader], "lost")
	c.waitEqualTables()
	c.loseRow(leader, copied)
	c.checkReserve(leader, "lost", "")
	c.checkOutvoted(intact)
	return intact
}

// TestReplacementJoinsDamagedMajority replaces a node of a young cluster. If it applied the whole log, it would be outvoted too.
func TestReplacementJoinsDamagedMajority(t *testing.T) {
	inVirtualTime(t, keepDefaults, func(c *virtualCluster) {
		i := c.outvoteIntactNode()
		time.Sleep(2 * time.Second)
		if err := c.nodes[c.leader()].RemoveMember(context.Background(), c.peers[i].ID, false); err != nil {
			t.Fatal(err)
		}
		c.startReplacement(i)
		c.waitReady()
		c.checkRefusal("")
		c.waitEqualTables()
	})
}

// TestOutvotedNodeKeepsItsTable restarts the only intact node when it needs a copy of the others.
func TestOutvotedNodeKeepsItsTable(t *testing.T) {
	inVirtualTime(t, shortLog, func(c *virtualCluster) {
		intact := c.outvoteIntactNode()
		c.compactLogs()
		c.start(intact)
		c.waitReady()
		kept, _ := filepath.Glob(filepath.Join(c.dirs[intact], "kept-*.backup"))
		if len(kept) != 1 {
			entries, _ := os.ReadDir(c.dirs[intact])
			t.Errorf("the data directory has %v, want one kept table", entries)
		}
	})
}

// TestSlowFollowerIsCompared delays a wrong follower's table by more than the time between two marks.
func TestSlowFollowerIsCompared(t *testing.T) {
	inVirtualTime(t, keepDefaults, func(c *virtualCluster) {
		leader, slow := c.leader(), c.follower()
		write(t, c.nodes[leader], "lost")
		time.Sleep(2 * time.Second)
		c.loseRow(slow)
		c.nodes[slow].DelayTable(5 * time.Second)
		retry := onced.ReserveRequest{ID: id("lost"), Fingerprint: "other"} // A replay would not use the log.
		if _, err := c.nodes[leader].Reserve(context.Background(), retry); err == nil {
			t.Fatal("the leader has granted the key again")
		}
		for i := 0; c.nodes[slow].Err() == nil && i < 300; i++ {
			write(t, c.nodes[leader], fmt.Sprint("k", i)) // It fails if new keys are refused.
			time.Sleep(100 * time.Millisecond)
		}
		if c.nodes[slow].Err() == nil {
			t.Fatal("the follower is still running under load")
		}
		c.checkOutvoted(slow)
		c.checkIncident("outvoted " + c.peers[slow].ID + ";")
	})
}

// TestSilenceIsNoDifference writes while a follower hangs, while it is stopped, and while leaders change.
func TestSilenceIsNoDifference(t *testing.T) {
	inVirtualTime(t, keepDefaults, func(c *virtualCluster) {
		keys := 0
		load := func() {
			for range 10 {
				keys++
				write(t, c.nodes[c.leader()], fmt.Sprint("k", keys))
				time.Sleep(400 * time.Millisecond)
			}
			c.checkIncident("")
		}
		silent := c.follower()
		c.net.SetFault(c.peers[c.leader()].ID, c.peers[silent].ID, memnet.Fault{LoseRequests: true})
		load()
		c.net.Heal()
		c.stop(silent)
		load()
		c.start(silent)
		load()
		c.changeLeader()
		load()
	})
}

func TestIdleClusterComparesNothing(t *testing.T) {
	inVirtualTime(t, keepDefaults, func(c *virtualCluster) {
		leader := c.nodes[c.leader()]
		lastMark := func() uint64 {
			_, meta := leader.TableMeta()
			return meta.MarkIndex
		}
		time.Sleep(3 * time.Second)
		calls := c.nodes[c.follower()].CountChecksumCalls()
		idle := lastMark()
		time.Sleep(2 * time.Minute)
		if lastMark() != idle || calls.Load() != 0 {
			t.Errorf("the last mark has moved from entry %d to %d, and a follower has had %d calls", idle, lastMark(), calls.Load())
		}
		write(t, leader, "k")
		time.Sleep(10 * time.Second)
		if lastMark() == idle || calls.Load() != 1 {
			t.Errorf("after a write, the last mark is at entry %d, and a follower has had %d calls, want 1", lastMark(), calls.Load())
		}
	})
}

// compare reads all pages of a comparison, each through another running node. It returns the last one, with the sums of all.
func (c *virtualCluster) compare() (all replicas.Page) {
	c.t.Helper()
	for i, ok := 0, true; ok; i++ {
		n := c.nodes[i%3]
		if n == nil || slices.Contains(all.LeftOut, c.peers[i%3].ID) {
			continue
		}
		page, err := n.CompareTables(context.Background(), all.NextCursor)
		if err != nil {
			c.t.Fatal(err)
		}
		page.Compared += all.Compared
		page.Differences = append(all.Differences, page.Differences...)
		all, ok = page, page.NextCursor != ""
	}
	return all
}

// importKeys adds that many completed keys, which are called k0000 and so on.
func (c *virtualCluster) importKeys(count int) {
	c.t.Helper()
	for first := 0; first < count; first += 100 {
		var items []admin.Item
		for i := first; i < first+100; i++ {
			items = append(items, admin.Item{
				ID: id(fmt.Sprintf("k%04d", i)), State: onced.StateCompleted, Response: response("done"), ExpiresAt: onced.InstantOf(time.Now().Add(time.Hour)),
			})
		}
		if _, err := c.nodes[0].Import(context.Background(), admin.ImportRequest{Items: items}); err != nil {
			c.t.Fatal(err)
		}
	}
	c.waitEqualTables()
}

// TestCompareFindsStoredDamage makes n1 lose ten rows, and changes a bit in ten responses. No checksum notices that.
func TestCompareFindsStoredDamage(t *testing.T) {
	inVirtualTime(t, keepDefaults, func(c *virtualCluster) {
		time.Sleep(time.Second) // until the cluster has its feature level
		c.importKeys(2500)
		if got := c.compare(); got.Compared != 2500 || got.Total != 2500 || len(got.Nodes) != 3 || len(got.Differences) > 0 {
			t.Fatalf("before the damage: got %+v", got)
		}
		for i := range 20 {
			harm := tamper.LoseRow
			if i%2 == 1 {
				harm = tamper.FlipBit
			}
			if err := harm(c.nodes[0], id(fmt.Sprintf("k%04d", 125*i))); err != nil {
				t.Fatal(err)
			}
		}
		got := c.compare()
		if len(got.Differences) != 20 || got.Compared != 2500 {
			t.Fatalf("got %+v", got)
		}
		for i, d := range got.Differences {
			othersAgree := d.Holds["n2"] == d.Holds["n3"] && strings.HasPrefix(d.Holds["n2"], "completed ")
			if d.Key != fmt.Sprintf("k%04d", 125*i) || !othersAgree || d.Holds["n1"] == d.Holds["n2"] || (d.Holds["n1"] == "missing") != (i%2 == 0) {
				t.Errorf("got the difference %+v", d)
			}
		}
		if record, err := c.nodes[0].Get(context.Background(), onced.GetRequest{ID: id("k0125")}); err != nil || string(record.Response.Body) != "dond" {
			t.Errorf("the damaged node has the record %+v, %v", record, err)
		}
		time.Sleep(5 * time.Second)
		c.checkIncident("") // It only reports.
		c.checkRefusal("")
	})
}

// TestCompareLeavesOutASilentNode verifies that a node which hangs costs one timeout, and differs from nobody.
func TestCompareLeavesOutASilentNode(t *testing.T) {
	inVirtualTime(t, keepDefaults, func(c *virtualCluster) {
		time.Sleep(time.Second)
		c.importKeys(2500)
		c.net.SetFault("n1", "n3", memnet.Fault{LoseRequests: true})
		c.net.SetFault("n2", "n3", memnet.Fault{LoseRequests: true})
		start := time.Now()
		got := c.compare()
		if took := time.Since(start); took > 6*time.Second || got.Compared != 2500 || len(got.Differences) > 0 || !slices.Equal(got.LeftOut, []string{"n3"}) {
			t.Errorf("got %+v after %v", got, took)
		}
		for _, cursor := range []string{"!", "bm8"} {
			if _, err := c.nodes[0].CompareTables(context.Background(), cursor); codeOf(err) != onced.CodeInvalidRequest {
				t.Errorf("the cursor %q: got the error %v", cursor, err)
			}
		}
	})
}

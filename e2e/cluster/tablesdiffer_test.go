//go:build e2e && linux

package cluster

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/faults"
)

const tablesDifferMetric = `onced_finding{kind="tables_differ"}`

// TestTablesDiffer damages the leader's table, and follows an operator from the comparison to the end of the incident.
func TestTablesDiffer(t *testing.T) {
	t.Parallel()
	c := rig.StartCluster(t, func(n *harness.Node) { n.Env = faults.Files(n.Data).Env() })
	var damage faults.Damage
	written := []rig.Written{rig.Complete(c, "intact", 2)}
	for i := range 10 {
		lost, flipped := rig.Complete(c, fmt.Sprint("lost-", i), 2), rig.Complete(c, fmt.Sprint("flipped-", i), 2)
		written = append(written, lost, flipped)
		damage.Lose = append(damage.Lose, onced.ID{Tenant: "acme", Key: onced.Key(lost.Key)})
		damage.Flip = append(damage.Flip, onced.ID{Tenant: "acme", Key: onced.Key(flipped.Key)})
	}
	c.Verify(written)
	c.Operate("compare").Want(t, 0, "on n1, n2, n3. Keys that differ: 0.")

	wrong := c.AwaitLeader()
	intact := c.Except(wrong)
	c.Must(faults.Files(wrong.Data).Tamper(t.Context(), damage))
	c.Operate("compare").Want(t, 1, `tenant "acme", scope "", key "lost-9"`, "  "+wrong.Name+": missing\n",
		"  "+intact[0].Name+": completed ", "Keys that differ: 20.", "replace no node")
	wantDifferences(t, c, wrong)
	c.Succeed("status") // The comparison only reports.

	acknowledged := retryUntilOutvoted(t, c, wrong)
	rig.WantExit(t, &wrong.Process, 1, "but the majority has", "keep the data directory")
	rig.WantText(t, rig.ReadFile(t, wrong.Log), "tables differ; the minority stops") // as in 1.2.0
	c.AwaitLeader(wrong)
	incident := "the majority outvoted " + wrong.Name + "; keys used from "
	status := c.Await([]string{"status"}, incident).Want(t, 3, "onced incident clear")
	wantSpoiledInDoubt(t, c, acknowledged, status.Text)
	c.Operate("compare").Want(t, 3, "Keys that differ: 0.", "Not compared in full: "+wrong.Name+".")

	exported := filepath.Join(t.TempDir(), "outvoted.jsonl")
	rig.Run(t, "export", "--data-dir", wrong.Data, exported).Want(t, 0)
	rig.WantText(t, rig.ReadFile(t, exported), `"intact"`)

	// The damage has not reached the disk, so the node repairs its table from the log.
	c.StartNodes(wrong)
	c.Verify(written)
	for _, n := range c.Nodes {
		rig.AwaitCounts(t, n, map[string]float64{tablesDifferMetric: 1})
		rig.Run(t, "status", "--nodes", "http://"+n.API).Want(t, 3, incident)
	}
	c.Operate("compare").Want(t, 0, "on n1, n2, n3. Keys that differ: 0.")

	c.Operate("incident", "clear").Want(t, 0, "Cleared: ", incident)
	for _, n := range c.Nodes {
		rig.AwaitCounts(t, n, map[string]float64{tablesDifferMetric: 0, "onced_ready": 1})
	}
	c.Succeed("status")
	c.Operate("incident", "clear").Want(t, 0, "The cluster has no incident.")
}

// wantDifferences verifies that the JSON of the comparison names the damaged keys, and what each node holds.
func wantDifferences(t *testing.T, c *rig.Cluster, wrong *harness.Node) {
	t.Helper()
	stdout, stderr, code := rig.Invoke(t, nil, "compare", "--output", "json", "--nodes", strings.Join(c.URLs(), ","))
	lines := strings.Split(strings.TrimSpace(stdout), "\n")
	if code != 1 || len(lines) != 20 {
		t.Fatalf("got exit code %d and %d lines, want 1 and 20:\n%s%s", code, len(lines), stdout, stderr)
	}
	intact := c.Except(wrong)
	for i, line := range lines {
		key, holds := fmt.Sprint("flipped-", i), "completed "
		if i >= 10 {
			key, holds = fmt.Sprint("lost-", i-10), "missing"
		}
		var d replicas.Difference
		c.Must(json.Unmarshal([]byte(line), &d))
		right := d.Holds[intact[0].Name]
		othersAgree := strings.HasPrefix(right, "completed ") && right == d.Holds[intact[1].Name]
		differs := strings.HasPrefix(d.Holds[wrong.Name], holds) && d.Holds[wrong.Name] != right
		if d.Tenant != "acme" || d.Key != key || !othersAgree || !differs {
			t.Errorf("got %s, want that only %s differs in %s", line, wrong.Name, key)
		}
	}
}

// retryUntilOutvoted retries a lost key on the wrong node, and then completes new keys there until it stops. It returns the
// keys that the node has acknowledged.
func retryUntilOutvoted(t *testing.T, c *rig.Cluster, wrong *harness.Node) (acknowledged []string) {
	t.Helper()
	k := c.Only(wrong)
	_, retryErr := k.Reserve(t.Context(), rig.Reservation("lost-0", "retry")) // The node can stop before it responds.
	start := time.Now()
	rig.Eventually(t, func() error {
		if !wrong.Running() {
			return nil
		}
		key := fmt.Sprint("new-", time.Since(start).Microseconds())
		r, err := k.Reserve(t.Context(), rig.Reservation(key, "writer"))
		if err == nil {
			_, err = k.Complete(t.Context(), onced.CompleteRequest{ID: rig.ID(key), Token: r.Record.Token, Response: rig.Response(2)})
		}
		if err == nil {
			acknowledged = append(acknowledged, key)
		}
		return fmt.Errorf("%s is still running; the retry has returned the error %v", wrong.Name, retryErr)
	})
	return acknowledged
}

// wantSpoiledInDoubt verifies that the acknowledged keys that the majority has not completed are from a short time, and
// that the status names that time.
func wantSpoiledInDoubt(t *testing.T, c *rig.Cluster, acknowledged []string, status string) {
	t.Helper()
	period := regexp.MustCompile(`keys used from (an unknown time|\S+) to (\S+) are in doubt`).FindStringSubmatch(status)
	if period == nil {
		t.Fatalf("the status names no period:\n%s", status)
	}
	from, _ := time.Parse(time.RFC3339, period[1]) // It is unknown if the nodes had not been compared yet.
	to, err := time.Parse(time.RFC3339, period[2])
	c.Must(err)
	var spoiled []time.Time
	for _, key := range acknowledged {
		record, err := c.Get(t.Context(), onced.GetRequest{ID: rig.ID(key)})
		c.Must(err)
		if record.State != onced.StateCompleted {
			spoiled = append(spoiled, record.CreatedAt.Time())
		}
	}
	t.Logf("%d of %d acknowledged keys are spoiled; %s", len(spoiled), len(acknowledged), period[0])
	if len(spoiled) == 0 {
		return
	}
	first, last := spoiled[0], spoiled[len(spoiled)-1]
	if first.Before(from) || last.After(to) {
		t.Errorf("the keys from %v to %v are spoiled, but the %s", first, last, period[0])
	}
	if d := last.Sub(first); d > time.Second+delay {
		t.Errorf("the keys of %s are spoiled, want about a second", d)
	}
}

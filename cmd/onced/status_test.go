package main

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
)

// surveyOf returns a survey in which each node has responded.
func surveyOf(statuses ...onced.ClusterStatus) cli.Survey {
	s := cli.Survey{Statuses: statuses, Errs: make([]error, len(statuses))}
	for _, status := range statuses {
		s.Nodes = append(s.Nodes, cli.NodeAPI{URL: "http://" + status.NodeID})
	}
	return s
}

// TestStatus checks a cluster of one, with and without an address that does not respond.
func TestStatus(t *testing.T) {
	t.Parallel()
	r := startNode(t, nil)
	unused := "http://" + freeAddr(t)
	stdout, stderr, code := invoke(t, []string{"ONCED_NODES=" + r.api}, "status")
	if code != exitDone || stderr != "" || !strings.HasPrefix(stdout, "healthy\n") {
		t.Errorf("exit code %d, stderr %q, stdout\n%s", code, stderr, stdout)
	}
	wantFields(t, stdout, "NODE ROLE VOTER ADDRESS APPLIED LAG DISK FREE VERSION\nn1 leader yes")

	stdout, stderr, code = invoke(t, nil, "status", "--nodes", unused+","+r.api, "--cluster-id", clusterOf(t, r.api))
	if code != exitDegraded || stderr != "" || !strings.HasPrefix(stdout, "degraded: "+unused+" does not respond\n") {
		t.Errorf("exit code %d, stderr %q, stdout\n%s", code, stderr, stdout)
	}
	wantFields(t, stdout, "n1 leader yes\nno response: Get")

	stdout, _, code = invoke(t, nil, "status", "--nodes", r.api, "--output", "json")
	var s statusReport
	if err := json.Unmarshal([]byte(stdout), &s); err != nil || code != exitDone || s.Health != onced.Healthy || s.Problems == nil || s.Leader != "n1" || len(s.Members) != 1 {
		t.Errorf("exit code %d, %v, %s", code, err, stdout)
	}
	stdout, stderr, code = invoke(t, nil, "status", "--nodes", unused)
	if code != exitFailed || stdout != "" || !strings.HasPrefix(stderr, "onced: NO NODE RESPONDS\nGet ") {
		t.Errorf("exit code %d, stdout %q, stderr %q", code, stdout, stderr)
	}
}

// TestStatusOfNodeFromBeforeGrowth lists a node that has returned with data from the time when it was the only member.
func TestStatusOfNodeFromBeforeGrowth(t *testing.T) {
	members := []onced.Member{{ID: "n1", Voter: true}, {ID: "n2", Voter: true}}
	statuses := []onced.ClusterStatus{
		{ClusterID: "c", NodeID: "n1", Role: "leader", Leader: "n1", Members: members[:1], Health: onced.Healthy},
		{ClusterID: "c", NodeID: "n2", Role: "candidate", Members: members, Health: onced.Degraded},
	}
	r, _ := newStatusReport(surveyOf(statuses...))
	if r.Health != onced.Degraded || !strings.Contains(strings.Join(r.Problems, ""), "n1 has returned with old data") {
		t.Errorf("%s: %q", r.Health, r.Problems)
	}
}

// TestStatusOfEmptyNodes starts two of three nodes without data.
func TestStatusOfEmptyNodes(t *testing.T) {
	t.Parallel()
	id := strings.Repeat("a", 32)
	for name, lost := range map[string]bool{"first start": false, "lost disks": true} {
		t.Run(name, func(t *testing.T) {
			addresses := map[string]string{"n1": freeAddr(t), "n2": freeAddr(t), "n3": freeAddr(t)}
			peers := "n1=" + addresses["n1"] + ",n2=" + addresses["n2"] + ",n3=" + addresses["n3"]
			var urls []string
			for _, node := range []string{"n1", "n2"} {
				args := []string{"--node-id", node, "--peers", peers}
				if lost {
					args = append(args, "--cluster-id", id, "--replace", node)
				}
				urls = append(urls, launchNode(t, []string{"ONCED_CLUSTER_ADDR=" + addresses[node]}, args...).api)
			}
			for _, env := range [][]string{nil, {"ONCED_CLUSTER_ID=" + id}} {
				stdout, stderr, code := invoke(t, env, "status", "--nodes", strings.Join(urls, ","))
				if code != exitFailed || !strings.HasPrefix(stdout, "NO MAJORITY") || !strings.Contains(stdout, "has any data: n1, n2\n") {
					t.Errorf("%q: exit code %d, stderr %q, stdout\n%s", env, code, stderr, stdout)
				}
				for _, advice := range []string{"would run retries again", "#restore-a-backup"} {
					if strings.Contains(stdout, advice) != lost {
						t.Errorf("%q: want %q only after a loss, got\n%s", env, advice, stdout)
					}
				}
			}
		})
	}
}

// TestStatusAfterKills kills one node after the other, and asks the last one.
func TestStatusAfterKills(t *testing.T) {
	t.Parallel()
	_, nodes := startThree(t)
	for _, want := range []struct {
		line string
		code int
	}{
		{"healthy", exitDone},
		{"degraded: n3 is down: start it again, or replace it if its disk is lost", exitDegraded},
		{"NO MAJORITY: protected requests are refused", exitFailed},
	} {
		var stdout, line string
		var code int
		for end := time.Now().Add(timeout); line != want.line && time.Now().Before(end); { // There may be an election.
			stdout, _, code = invoke(t, nil, "status", "--nodes", nodes[0].api)
			line, _, _ = strings.Cut(stdout, "\n")
		}
		if line != want.line || code != want.code {
			t.Errorf("exit code %d, want %d and the first line %q in\n%s", code, want.code, want.line, stdout)
		}
		last := nodes[len(nodes)-1]
		last.signal(t, syscall.SIGKILL)
		<-last.done
		nodes = nodes[:len(nodes)-1]
	}
}

// TestStatusUnknownKeys checks that unknown keys are shown, although the cluster is healthy.
func TestStatusUnknownKeys(t *testing.T) {
	ago := func(d time.Duration) onced.Instant { return onced.InstantOf(time.Now().Add(-d)) }
	status := onced.ClusterStatus{NodeID: "n1", Role: "leader", Leader: "n1", Members: []onced.Member{{ID: "n1", Role: "leader", Voter: true}}}
	show := func(first string, keys ...onced.UnknownKeys) string {
		status.UnknownKeys = keys
		r, _ := newStatusReport(surveyOf(status))
		var out strings.Builder
		if err := r.print(&out); err != nil || !strings.HasPrefix(out.String(), first+"\n") {
			t.Errorf("%v, want the first line %q in\n%s", err, first, out.String())
		}
		return out.String()
	}
	const command, lookup = "onced keys list --state unknown --all-tenants", "docs/gateway.md#lookups"
	if got := show("healthy"); strings.Contains(got, command) || strings.Contains(got, lookup) {
		t.Errorf("without unknown keys:\n%s", got)
	}
	recent := onced.UnknownKeys{Count: 1, Since: ago(90 * time.Second)}
	got := show("healthy", recent)
	wantFields(t, got, "UNKNOWN KEYS OLDEST ROUTE\n1 1m -\n"+command)
	if strings.Contains(got, lookup) {
		t.Errorf("a lookup may still settle the key:\n%s", got)
	}
	got = show("healthy, but 12 operations must be settled by hand", onced.UnknownKeys{Route: "POST /pay", Count: 12, Since: ago(3*time.Hour + time.Minute)}, recent)
	wantFields(t, got, "12 3h1m POST /pay\n1 1m -\n"+command)
	if !strings.Contains(got, lookup) {
		t.Errorf("no hint about lookups:\n%s", got)
	}
}

// TestStatusAfterRestore expects the warning below the first line, which scripts wait for.
func TestStatusAfterRestore(t *testing.T) {
	r, _ := newStatusReport(surveyOf(onced.ClusterStatus{
		NodeID: "n1", Role: "leader", Leader: "n1", ClusterID: "a", Routes: &onced.RouteList{Gap: onced.Gap{Cause: onced.GapRestore}},
	}))
	var out strings.Builder
	err := r.print(&out)
	top, rest, _ := strings.Cut(out.String(), "\ncluster a ")
	if err != nil || !strings.HasPrefix(top, "healthy\n\nwarning: ") || !strings.Contains(top, "can run again") {
		t.Errorf("%v, the output begins with\n%s", err, top)
	}
	if strings.Contains(rest, "warning: ") || !strings.Contains(rest, "\nhint: to end the gap early") {
		t.Errorf("the output ends with\n%s", rest)
	}
}

// TestStatusProblems checks problems that only the responses of several nodes show, and responses of older releases,
// which contain no problems.
func TestStatusProblems(t *testing.T) {
	member := func(id, role string) onced.Member { return onced.Member{ID: id, Role: role, Voter: true} }
	for _, tc := range []struct {
		name, want string
		statuses   []onced.ClusterStatus
	}{
		{"restarting", "NO MAJORITY: protected requests are refused\nn1 is starting: ", []onced.ClusterStatus{{NodeID: "n1", ClusterID: "a", Role: "starting"}}},
		{"starting", "NO MAJORITY: protected requests are refused\nn1 has not found its cluster yet: ", []onced.ClusterStatus{{NodeID: "n1", Role: "starting"}}},
		{"first node is disconnected", "degraded: n1 is down: ", []onced.ClusterStatus{
			{NodeID: "n1", Role: "candidate", Members: []onced.Member{member("n1", "follower"), member("n2", "down"), member("n3", "down")}},
			{NodeID: "n2", Role: "follower", Leader: "n3", Members: []onced.Member{member("n1", "down"), member("n2", "follower"), member("n3", "leader")}}}},
		{"leader without backups", "degraded: a backup is overdue", []onced.ClusterStatus{
			{NodeID: "n1", Role: "leader", Leader: "n1", Members: []onced.Member{member("n1", "leader"), member("n2", "follower")}},
			{NodeID: "n2", Members: []onced.Member{{ID: "n2", MemberInfo: onced.MemberInfo{MaxFeatureLevel: 3, Backup: &onced.BackupStatus{IntervalMs: 1000, NewestAt: 1}}}}}}},
		{"another cluster", "degraded: cannot tell which cluster to use: http://n1 is in cluster a", []onced.ClusterStatus{
			{ClusterID: "a", NodeID: "n1", Role: "leader", Leader: "n1", Members: []onced.Member{member("n1", "leader")}}, {ClusterID: "b", NodeID: "n9"}}},
	} {
		r, ok := newStatusReport(surveyOf(tc.statuses...))
		var out strings.Builder
		if err := r.print(&out); err != nil || !ok || !strings.HasPrefix(out.String(), tc.want) {
			t.Errorf("%s: %v, got\n%s\nwant %s", tc.name, err, out.String(), tc.want)
		}
	}
}

// TestStatusReady checks a node that is ready, one that is not, and one that is not running.
func TestStatusReady(t *testing.T) {
	t.Parallel()
	ready := startNode(t, nil)
	waiting := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusServiceUnavailable)
		io.WriteString(w, `{"code":"unavailable","detail":"there is no leader"}`)
	}))
	t.Cleanup(waiting.Close)
	stopped := "http://" + freeAddr(t)
	stdout, stderr, code := invoke(t, nil, "status", "--ready", "--nodes", ready.api)
	if code != exitDone || stderr != "" || stdout != ready.api+"  ready\n" {
		t.Errorf("exit code %d, stderr %q, stdout %q", code, stderr, stdout)
	}
	stdout, stderr, code = invoke(t, nil, "status", "--ready", "--nodes", ready.api+","+waiting.URL+","+stopped)
	if code != exitFailed || stderr != "onced: 2 of 3 nodes not ready\n" {
		t.Errorf("exit code %d, stderr %q", code, stderr)
	}
	lines := strings.Split(strings.TrimSpace(stdout), "\n")
	for i, want := range []string{" ready", " not ready: " + waiting.URL + ": unavailable: there is no leader", " not ready: Get "} {
		if len(lines) != 3 || !strings.Contains(lines[i], want) {
			t.Fatalf("%q is missing in line %d of\n%s", want, i+1, stdout)
		}
	}
	stdout, _, code = invoke(t, nil, "status", "--ready", "--output", "json", "--nodes", ready.api+","+waiting.URL)
	var all []readiness
	if err := json.Unmarshal([]byte(stdout), &all); err != nil || code != exitFailed || len(all) != 2 || !all[0].Ready || all[1].Ready || all[1].Why == "" {
		t.Errorf("exit code %d, %v, %s", code, err, stdout)
	}
}

// TestStatusReadyWithoutToken checks the health check of containers, which have no token.
func TestStatusReadyWithoutToken(t *testing.T) {
	t.Parallel()
	r := startNode(t, nil, "--tokens-file", writeFile(t, ""))
	if _, stderr, code := invoke(t, nil, "status", "--ready", "--nodes", r.api); code != exitDone {
		t.Errorf("status --ready: exit code %d, %s", code, stderr)
	}
	if _, _, code := invoke(t, nil, "status", "--nodes", r.api); code != exitFailed {
		t.Errorf("status: exit code %d, want %d", code, exitFailed)
	}
}

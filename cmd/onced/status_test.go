package main

import (
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
)

// surveyOf returns a survey in which each node has responded.
func surveyOf(statuses ...admin.ClusterStatus) cli.Survey {
	s := cli.Survey{Statuses: statuses, Errs: make([]error, len(statuses))}
	for _, status := range statuses {
		s.Nodes = append(s.Nodes, cli.NodeAPI{URL: "http://" + status.NodeID})
	}
	return s
}

// TestStatusOfNodeFromBeforeGrowth lists a node that has returned with data from the time when it was the only member.
func TestStatusOfNodeFromBeforeGrowth(t *testing.T) {
	members := []admin.Member{{ID: "n1", Voter: true}, {ID: "n2", Voter: true}}
	statuses := []admin.ClusterStatus{
		{ClusterID: "c", NodeID: "n1", Role: "leader", Leader: "n1", Members: members[:1], Health: admin.Healthy},
		{ClusterID: "c", NodeID: "n2", Role: "candidate", Members: members, Health: admin.Degraded},
	}
	r, _ := newStatusReport(surveyOf(statuses...))
	if r.Health != admin.Degraded || !strings.Contains(strings.Join(r.Problems, ""), "n1 has returned with old data") {
		t.Errorf("%s: %q", r.Health, r.Problems)
	}
}

// TestStatusUnknownKeys checks that unknown keys are shown, although the cluster is healthy.
func TestStatusUnknownKeys(t *testing.T) {
	ago := func(d time.Duration) onced.Instant { return onced.InstantOf(time.Now().Add(-d)) }
	status := admin.ClusterStatus{NodeID: "n1", Role: "leader", Leader: "n1", Members: []admin.Member{{ID: "n1", Role: "leader", Voter: true}}}
	show := func(first string, keys ...admin.UnknownKeys) string {
		status.UnknownKeys = keys
		r, _ := newStatusReport(surveyOf(status))
		var out strings.Builder
		if err := r.print(&out); err != nil || !strings.HasPrefix(out.String(), first+"\n") {
			t.Errorf("%v, want the first line %q in\n%s", err, first, out.String())
		}
		return out.String()
	}
	const command, lookup = "onced keys list --state unknown --all-tenants", "docs/lookups.md"
	if got := show("healthy"); strings.Contains(got, command) || strings.Contains(got, lookup) {
		t.Errorf("without unknown keys:\n%s", got)
	}
	recent := admin.UnknownKeys{Count: 1, Since: ago(90 * time.Second)}
	got := show("healthy", recent)
	wantFields(t, got, "UNKNOWN KEYS OLDEST ROUTE\n1 1m -\n"+command)
	if strings.Contains(got, lookup) {
		t.Errorf("a lookup may still settle the key:\n%s", got)
	}
	got = show("healthy, but 12 operations must be settled by hand", admin.UnknownKeys{Route: "POST /pay", Count: 12, Since: ago(3*time.Hour + time.Minute)}, recent)
	wantFields(t, got, "12 3h1m POST /pay\n1 1m -\n"+command)
	if !strings.Contains(got, lookup) {
		t.Errorf("no hint about lookups:\n%s", got)
	}
}

// TestStatusAfterRestore expects the warning below the first line, which scripts wait for.
func TestStatusAfterRestore(t *testing.T) {
	r, _ := newStatusReport(surveyOf(admin.ClusterStatus{
		NodeID: "n1", Role: "leader", Leader: "n1", ClusterID: "a", Routes: &routelist.RouteList{Gap: routelist.Gap{Cause: routelist.GapRestore}},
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
	member := func(id, role string) admin.Member { return admin.Member{ID: id, Role: role, Voter: true} }
	for _, tc := range []struct {
		name, want string
		statuses   []admin.ClusterStatus
	}{
		{"restarting", "NO MAJORITY: protected requests are refused\nn1 is starting: ", []admin.ClusterStatus{{NodeID: "n1", ClusterID: "a", Role: "starting"}}},
		{"starting", "NO MAJORITY: protected requests are refused\nn1 has not found its cluster yet: ", []admin.ClusterStatus{{NodeID: "n1", Role: "starting"}}},
		{"first node is disconnected", "degraded: n1 is down: ", []admin.ClusterStatus{
			{NodeID: "n1", Role: "candidate", Members: []admin.Member{member("n1", "follower"), member("n2", "down"), member("n3", "down")}},
			{NodeID: "n2", Role: "follower", Leader: "n3", Members: []admin.Member{member("n1", "down"), member("n2", "follower"), member("n3", "leader")}}}},
		{"another cluster", "degraded: cannot tell which cluster to use: http://n1 is in cluster a", []admin.ClusterStatus{
			{ClusterID: "a", NodeID: "n1", Role: "leader", Leader: "n1", Members: []admin.Member{member("n1", "leader")}}, {ClusterID: "b", NodeID: "n9"}}},
	} {
		r, ok := newStatusReport(surveyOf(tc.statuses...))
		var out strings.Builder
		if err := r.print(&out); err != nil || !ok || !strings.HasPrefix(out.String(), tc.want) {
			t.Errorf("%s: %v, got\n%s\nwant %s", tc.name, err, out.String(), tc.want)
		}
	}
}

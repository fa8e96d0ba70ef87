package main

import (
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// TestStatusUnfinished checks that unfinished operations are not counted as unknown outcomes.
func TestStatusUnfinished(t *testing.T) {
	status := admin.ClusterStatus{NodeID: "n1", Role: "leader", Leader: "n1", Members: []admin.Member{{ID: "n1", Role: "leader", Voter: true}},
		UnknownKeys: []admin.UnknownKeys{{Route: "POST /checkout", Count: 3, Unfinished: 3, Since: onced.InstantOf(time.Now().Add(-10 * time.Minute))}}}
	show := func() string {
		r, _ := newStatusReport(surveyOf(status))
		var out strings.Builder
		if err := r.print(&out); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	got := show()
	wantFields(t, got, "healthy, but 3 operations are unfinished\nUNFINISHED OLDEST ROUTE\n3 10m POST /checkout\nonced keys list --unfinished --all-tenants")
	if strings.Contains(got, "may or may not") || strings.Contains(got, "lookup") {
		t.Errorf("the operations are described as unknown:\n%s", got)
	}
	status.UnknownKeys[0].Count++
	wantFields(t, show(), "healthy, but 1 operation must be settled by hand, and 3 operations are unfinished\nUNKNOWN KEYS\n1 up to 10m POST /checkout")
}

func TestStatusNamed(t *testing.T) {
	now := onced.InstantOf(time.Now())
	for want, keys := range map[string]admin.UnknownKeys{
		"healthy\n": {Resuming: 1, Since: now},
		"healthy, but 1 operation is still being resumed\n": {Resuming: 1, Since: now.Add(-time.Hour)},
		"healthy, but 1 operation waits for a person\n":     {Stopped: 1, StopReason: onced.StoppedByGap, Since: now},
	} {
		keys.Count, keys.Unfinished = 1, 1
		status := admin.ClusterStatus{NodeID: "n1", Role: "leader", Leader: "n1", UnknownKeys: []admin.UnknownKeys{keys}}
		r, _ := newStatusReport(surveyOf(status))
		var out strings.Builder
		err := r.print(&out)
		if got := out.String(); err != nil || !strings.HasPrefix(got, want) || strings.Contains(got, "retr") || !strings.Contains(got, keys.StopReason.Explanation()) {
			t.Errorf("want %sgot %v:\n%s", want, err, got)
		}
	}
}

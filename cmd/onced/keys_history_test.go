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

package main

import (
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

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

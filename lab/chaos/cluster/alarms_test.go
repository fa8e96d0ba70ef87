//go:build linux

package cluster

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/reports"
)

// TestFalseAlarms verifies that findings are noticed in both formats of the log, even if they have ended.
func TestFalseAlarms(t *testing.T) {
	c := &Cluster{}
	for seat, kind := range []admin.FindingKind{admin.FindingLostEntries, admin.FindingMovedNode, admin.FindingSlowDisk} {
		n := endedNode()
		n.Log, c.seats[seat] = filepath.Join(t.TempDir(), "log"), n
		file, err := os.Create(n.Log)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		var handler slog.Handler = slog.NewTextHandler(file, nil)
		if seat == 1 {
			handler = slog.NewJSONHandler(file, nil)
		}
		board := logs.NewFindings(slog.New(handler))
		board.Set(kind, "the cause")
		board.Set(kind, "")
	}
	alarms := c.FalseAlarms()
	if len(alarms) != 2 || !strings.Contains(alarms[0], "reported lost_entries") || !strings.Contains(alarms[1], "the cause") {
		t.Errorf("%q", alarms)
	}
}

// TestStatusAlarms verifies that the problems of faults are no alarms and hide none, and that each alarm is reported once.
func TestStatusAlarms(t *testing.T) {
	for want, change := range map[string]func(*admin.ClusterStatus){
		"":                     func(*admin.ClusterStatus) {},
		"warning: blind":       func(s *admin.ClusterStatus) { s.Hints = append(s.Hints, reports.HintWarning+"blind") },
		"unmatched: POST /pay": func(s *admin.ClusterStatus) { s.Unmatched = []reports.UnmatchedCount{{Request: "POST /pay", Count: 1}} },
		"problem: notify_url":  func(s *admin.ClusterStatus) { s.Members[0].Notifies = true },
		"problem: other keys": func(s *admin.ClusterStatus) {
			s.Members[1].Findings = []admin.Finding{{Kind: admin.FindingEncryption, Text: "other keys"}}
		},
	} {
		s := admin.ClusterStatus{NodeID: "n1", Role: "leader", Leader: "n1", CommitIndex: 5000, Hints: []string{"advice"}, Members: []admin.Member{
			{ID: "n1", Voter: true, Role: "leader", MemberInfo: admin.MemberInfo{
				DiskMinBytes: 1, Findings: []admin.Finding{{Kind: admin.FindingSlowDisk, Text: "slow"}},
			}},
			{ID: "n2", Voter: true, Role: "follower", AppliedIndex: 1}, {ID: "n3", Voter: true, Role: "down"},
		}}
		s.Warnings = []reports.Warning{{Kind: "breaker", Subject: "POST /bills/{bill}/hold"}}
		change(&s)
		s.Assess(time.Now())
		w := &Watcher{incidents: new(Incidents), log: func(string) {}, seen: map[string]bool{}}
		w.add(s)
		w.add(s)
		alarms, statuses := w.Alarms()
		if len(s.Problems) < 4 || statuses != 2 || len(alarms) != min(len(want), 1) || !strings.Contains(strings.Join(alarms, ""), want) {
			t.Errorf("expected %q, got %q for the problems %q", want, alarms, s.Problems)
		}
	}
}

// A starting node reports one of two messages, depending on whether it knows its cluster.
func TestStartIsNoAlarm(t *testing.T) {
	for _, clusterID := range []string{"", "c1"} {
		s := admin.ClusterStatus{ClusterID: clusterID, NodeID: "n1", Role: "starting"}
		s.Assess(time.Now())
		if alarms := statusAlarms(s); len(s.Problems) == 0 || len(alarms) > 0 {
			t.Errorf("cluster %q: got the alarms %q for the problems %q", clusterID, alarms, s.Problems)
		}
	}
}

package main

import (
	"strings"
	"testing"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
)

func TestCheckUpgrade(t *testing.T) {
	version, _ := build()
	upgraded := admin.MemberInfo{Version: version, MaxFeatureLevel: fsm.Version}
	type status = admin.ClusterStatus
	for _, tc := range []struct {
		node   string
		change func(*status)
		safe   bool
		want   string
	}{
		{"", func(*status) {}, true, "each node: n2, n3, n1\n"},
		{"", func(s *status) { s.FeatureLevel = fsm.BaseLevel }, true, "level 2.\nIt rises to"},
		{"", func(s *status) { s.FeatureLevel = 0 }, false, "run onced migrate"},
		{"n2", func(s *status) { s.Members[1].MemberInfo = admin.MemberInfo{} }, false, "n2 runs a release that this binary does not know (no version)"},
		{"", func(s *status) { s.Members[2].MaxFeatureLevel = fsm.Version + 1 }, false, "n3 runs a release that this binary does not know (old)"},
		{"", func(s *status) { s.Members[1].MemberInfo = upgraded }, true, "each node: n3, n1\n"},
		{"", func(s *status) { s.Members[1].MemberInfo, s.Members[2].MemberInfo = upgraded, upgraded }, true, "n1 is the last node"},
		{"n2", func(s *status) { s.Members[1].Role, s.Members[1].MemberInfo = "down", admin.MemberInfo{} }, true, "you can stop n2 now"},
		{"", func(s *status) { s.Members[1].Version = "v1.2.0" }, false, "a release before 1.3.0, as on n2: upgrade all nodes to 1.3.0 first"},
		{"n3", func(s *status) { s.Members[1].MaxFeatureLevel = 11 }, false, "a release before 1.3.0, as on n2"},
		{"n2", func(s *status) { s.Members[1].Version = "v1.2.0" }, true, "you can stop n2 now"},
		{"n3", func(s *status) { s.Members[1].Role = "down" }, false, "n2 is down"},
		{"", func(s *status) { s.Members[1].Voter = false }, false, "n2 is not a voter yet"},
		{"", func(s *status) { s.Members[1].NotReady = "disk" }, false, "n2 is not ready: disk"},
		{"", func(s *status) { s.Members[1].AppliedIndex = 1 }, false, "n2 is behind"},
		{"", func(s *status) { s.Leader = "" }, false, "no leader"},
		{"n1", func(s *status) { s.Members = s.Members[:2] }, false, "fewer than three voters"},
		{"", func(s *status) { s.FeatureLevel = fsm.Version + 1 }, false, "cannot downgrade"},
	} {
		s := status{Leader: "n1", CommitIndex: 5000, FeatureLevel: admin.MinLevel}
		for _, name := range []string{"n1", "n2", "n3"} {
			s.Members = append(s.Members, admin.Member{ID: name, Voter: true, AppliedIndex: 5000, MemberInfo: admin.MemberInfo{Version: "old", MaxFeatureLevel: admin.MinLevel}})
		}
		tc.change(&s)
		r := checkUpgrade(s, tc.node)
		var out strings.Builder
		if err := r.print(&out, tc.node); err != nil || r.Safe != tc.safe || !strings.Contains(out.String(), tc.want) {
			t.Errorf("want safe = %t and %q, got the error %v and:\n%s", tc.safe, tc.want, err, &out)
		}
	}
}

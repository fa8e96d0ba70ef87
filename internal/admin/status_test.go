package admin

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
)

func TestOverdueBackups(t *testing.T) {
	now := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	ago := func(hours time.Duration) onced.Instant { return onced.InstantOf(now.Add(-hours * time.Hour)) }
	member := func(started, newest onced.Instant, err string) Member {
		status := &BackupStatus{IntervalMs: time.Hour.Milliseconds(), NewestAt: newest, Error: err}
		return Member{ID: "n1", MemberInfo: MemberInfo{StartedAt: started, Backup: status}}
	}
	for _, tc := range []struct {
		name, want string
		members    []Member
	}{
		{"not scheduled", "healthy [] []", []Member{{ID: "n1"}}},
		{"just started", "healthy [] []", []Member{member(ago(1), 0, "")}},
		{"in another directory", "healthy [] []", []Member{member(ago(9), ago(2), ""), member(ago(9), ago(8), "")}},
		{"failing", "healthy [] [backups are failing on n1: full]", []Member{member(ago(9), ago(1), "full")}},
		{"never", "degraded [the first backup is overdue: check", []Member{member(ago(3), 0, ""), member(ago(0), 0, "")}},
		{"overdue after a restart", "degraded [a backup is overdue, because the newest one is from 2026-01-01T09:00:00Z: backups are failing on n1: full] []",
			[]Member{member(ago(0), ago(3), "full")}},
	} {
		s := ClusterStatus{Leader: "n1", Members: tc.members}
		s.Assess(now)
		if got := fmt.Sprintln(s.Health, s.Problems, s.Hints); !strings.HasPrefix(got, tc.want) {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}

package onced

import (
	"fmt"
	"strings"
	"time"
)

// BackupStatus is what a member knows about scheduled backups.
type BackupStatus struct {
	IntervalMs   int64   `json:"interval_ms"`
	NewestAt     Instant `json:"newest_at,omitempty"`     // when the newest backup at its destination started
	RunningSince Instant `json:"running_since,omitempty"` // set while the member makes a backup
	Error        string  `json:"error,omitempty"`         // why its last attempt failed
}

// NewestBackup returns the start time of the newest backup on any member, or 0 before the first one. The interval is 0 if
// no member schedules backups.
func (s *ClusterStatus) NewestBackup() (at Instant, interval time.Duration) {
	for _, m := range s.Members {
		if b := m.Backup; b != nil {
			at, interval = max(at, b.NewestAt), max(interval, time.Duration(b.IntervalMs)*time.Millisecond)
		}
	}
	return at, interval
}

// AssessBackups reports a problem if there was no backup for two intervals. Until then, failures are only hints.
// Assess calls it.
func (s *ClusterStatus) AssessBackups(now time.Time) {
	var failures []string
	started := InstantOf(now)
	for _, m := range s.Members {
		if m.Backup == nil {
			continue
		}
		started = min(started, m.StartedAt)
		if m.Backup.Error != "" {
			failures = append(failures, fmt.Sprintf("backups are failing on %s: %s", m.ID, m.Backup.Error))
		}
	}
	advice := "check the leader's log, and make sure that backup_dir or backup_s3 is set on the leader"
	if len(failures) > 0 {
		advice = strings.Join(failures, "; ")
	}
	switch newest, interval := s.NewestBackup(); {
	case interval == 0:
	case newest == 0 && now.Sub(started.Time()) > 2*interval:
		s.addProblem("the first backup is overdue: %s", advice)
	case newest != 0 && now.Sub(newest.Time()) > 2*interval:
		s.addProblem("a backup is overdue, because the newest one is from %s: %s", newest.Time().Format(time.RFC3339), advice)
	default:
		s.Hints = append(s.Hints, failures...)
	}
}

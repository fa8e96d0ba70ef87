package backup

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// Node is the member of the cluster on which a Scheduler runs. See cluster.Node.
type Node interface {
	ClusterID() string
	Role() string
	Status(context.Context) admin.ClusterStatus
	Backup(ctx context.Context, stale bool) (*admin.Backup, error)
}

// Config contains the settings of a Scheduler. All fields but ListKeys are required.
type Config struct {
	Node        Node
	Destination Destination
	Interval    time.Duration // in whole seconds
	Keep        int           // the number of backups to keep
	Logger      *slog.Logger
	Registry    prometheus.Registerer
	ListKeys    bool // find out which encryption key each backup needs; see Scheduler.Keys
}

const (
	tickInterval = time.Second
	listInterval = time.Minute
	firstRetry   = 10 * time.Second // doubles after each failure, up to a quarter of the interval
)

// Scheduler makes backups while its node is the leader.
type Scheduler struct {
	cfg      Config
	failures prometheus.Counter

	mu     sync.Mutex
	status admin.BackupStatus

	keys atomic.Pointer[map[name]string] // the encryption key of each backup; never nil
}

// NewScheduler returns a Scheduler and registers its metrics.
func NewScheduler(c Config) *Scheduler {
	s := &Scheduler{cfg: c, status: admin.BackupStatus{IntervalMs: c.Interval.Milliseconds()}}
	s.keys.Store(&map[name]string{})
	s.failures = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "onced_backup_failures_total", Help: "Failed attempts to make, list, or delete scheduled backups.",
	})
	started := onced.InstantOf(time.Now())
	age := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "onced_backup_age_seconds", Help: "Age of the newest scheduled backup, or the time since the node started if there is none. Use the minimum across the nodes.",
	}, func() float64 { return max(0, time.Since(cmp.Or(s.Status().NewestAt, started).Time()).Seconds()) })
	interval := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "onced_backup_interval_seconds", Help: "Time between scheduled backups.",
	}, c.Interval.Seconds)
	c.Registry.MustRegister(s.failures, age, interval)
	return s
}

// Status returns what the node must report to the other members. It does not wait for the destination.
func (s *Scheduler) Status() admin.BackupStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

func (s *Scheduler) update(change func(*admin.BackupStatus)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.status)
}

// Run follows the schedule until ctx ends.
func (s *Scheduler) Run(ctx context.Context) {
	var checked time.Time
	var wasDue bool
	var backoff time.Duration // 0 unless the last check has failed
	for {
		select {
		case <-time.After(max(tickInterval, backoff)):
		case <-ctx.Done():
			return
		}
		becameDue := !wasDue && s.due()
		if s.cfg.Node.ClusterID() == "" || !becameDue && backoff == 0 && time.Since(checked) < min(listInterval, s.cfg.Interval/4) {
			continue
		}
		checked = time.Now()
		err := s.check(ctx)
		wasDue = s.due()
		s.updateKeys(ctx)
		switch {
		case err == nil:
			backoff = 0
			s.update(func(b *admin.BackupStatus) { b.Error = "" })
		case ctx.Err() == nil:
			backoff = min(max(2*backoff, firstRetry), s.cfg.Interval/4)
			s.update(func(b *admin.BackupStatus) { b.Error = err.Error() })
			s.failures.Inc()
			s.cfg.Logger.Error("a scheduled backup failed", "error", err)
		}
	}
}

// due reports whether this node is the leader and has seen no backup from the current interval.
func (s *Scheduler) due() bool {
	return s.cfg.Node.Role() == "leader" && !s.isCurrent(s.Status().NewestAt)
}

// isCurrent reports whether a backup that started at t counts for the current interval.
func (s *Scheduler) isCurrent(t onced.Instant) bool {
	return !t.Time().Before(time.Now().Truncate(s.cfg.Interval)) && !inFuture(t.Time())
}

// inFuture reports whether t comes from a clock that is far ahead. Such a time must not suspend the backups.
func inFuture(t time.Time) bool { return time.Until(t) > time.Minute }

// check lists the destination, and makes a backup if one is due.
func (s *Scheduler) check(ctx context.Context) error {
	clusters, err := list(ctx, s.cfg.Destination)
	if err != nil {
		return err
	}
	found := clusters[s.cfg.Node.ClusterID()]
	var newest onced.Instant
	for _, n := range found.verified {
		if !inFuture(n.time) {
			newest = onced.InstantOf(n.time)
		}
	}
	s.update(func(b *admin.BackupStatus) { b.NewestAt = newest })
	if !s.due() {
		return nil
	}
	// Set this before calling the other members, so that an old and a new leader cannot miss each other.
	s.update(func(b *admin.BackupStatus) { b.RunningSince = onced.InstantOf(time.Now()) })
	defer s.update(func(b *admin.BackupStatus) { b.RunningSince = 0 })
	if s.madeElsewhere(ctx) {
		return nil
	}
	return s.backUp(ctx, found)
}

// madeElsewhere reports whether another member is making the backup of this interval, or has it in its own directory.
func (s *Scheduler) madeElsewhere(ctx context.Context) bool {
	status := s.cfg.Node.Status(ctx)
	return slices.ContainsFunc(status.Members, func(m admin.Member) bool {
		return m.ID != status.NodeID && m.Backup != nil && (s.isCurrent(m.Backup.NewestAt) || s.isCurrent(m.Backup.RunningSince))
	})
}

package catchup

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/store"
)

const (
	stallLimit     = time.Minute // without progress
	minPause       = time.Minute // after giving up
	maxPause       = time.Hour
	reportInterval = 30 * time.Second
)

// Config connects a Tracker to its node. All fields are required.
type Config struct {
	Name string // of this node
	Dir  *store.Dir
	Log  *slog.Logger
	// Term returns Raft's current term, or 0 while Raft is starting.
	Term func() uint64
	// Describe asks a member about itself. It returns the zero value if the member does not respond.
	Describe func(raft.Server) admin.MemberInfo
	// Stuck reports whether the cluster commits nothing. It may need the member for a majority, so no pause applies.
	Stuck func() bool
}

// Tracker decides for which members this node keeps its log. It is safe for concurrent use.
type Tracker struct {
	Abandoned atomic.Uint64 // how often this node has given up on a member

	ctx context.Context // ends all copies
	cfg Config

	mu      sync.Mutex
	members map[raft.ServerID]*member
	reserve uint64 // the free space at which this node gives up; 0 while it keeps nothing
	near    uint64 // of the last Check
}

// member is what this node knows about another member's progress.
type member struct {
	stored uint64 // the last entry that the member has confirmed since the last Check, or 0
	index  uint64 // the member needs the log from this entry on

	since      time.Time // when this node began to keep the log; zero if it does not
	progressAt time.Time
	reportedAt time.Time
	copy       *transfer // nil unless this node is sending its table
	copied     bool      // whether this node has sent its table since it began to keep the log

	failures    int // since the member last caught up
	pausedUntil time.Time
	startedAt   onced.Instant // of the member's process at the last copy
	problem     string        // for the operator; "" if there is none
}

func (m *member) isKept() bool { return !m.since.IsZero() }

func (m *member) isPaused() bool { return time.Now().Before(m.pausedUntil) }

// keep records progress, and that the member needs the log from index on.
func (m *member) keep(index uint64) {
	now := time.Now()
	if !m.isKept() {
		m.since, m.reportedAt = now, now
	}
	m.index, m.progressAt = index, now
}

func (m *member) release() { m.since, m.copied = time.Time{}, false }

// NewTracker returns a Tracker whose copies end with ctx.
func NewTracker(ctx context.Context, cfg Config) *Tracker {
	return &Tracker{ctx: ctx, cfg: cfg, members: map[raft.ServerID]*member{}}
}

// member returns the state of a member. The caller holds mu.
func (t *Tracker) member(id raft.ServerID) *member {
	m := t.members[id]
	if m == nil {
		m = &member{}
		t.members[id] = m
	}
	return m
}

// confirm records that a member has stored the log up to index.
func (t *Tracker) confirm(id raft.ServerID, index uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.member(id).stored = index
}

// Needs contains the first entry that each member needs.
type Needs map[raft.ServerID]uint64

// Keep keeps the log for members that another node is sending to. That node must repeat the call while they make progress.
func (t *Tracker) Keep(needs Needs) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, index := range needs {
		if m := t.member(id); m.copy == nil && !m.isPaused() {
			m.keep(index)
		}
	}
}

// View is the state of the node at a Check.
type View struct {
	Members []raft.Server
	Leading bool
	Near    uint64 // a member that has this entry is served by the log that is always kept
	Space   store.Space
}

// Check must be called about once a second. It returns what the other voters should keep, and the problem that the
// operator should know about, or "".
func (t *Tracker) Check(v View) (needs Needs, problem string) {
	shortage := t.shortage(v.Space)
	t.mu.Lock()
	defer t.mu.Unlock()
	needs = Needs{}
	var problems []string
	for _, id := range slices.Sorted(maps.Keys(t.members)) {
		m := t.members[id]
		if !slices.ContainsFunc(v.Members, func(s raft.Server) bool { return s.ID == id }) {
			if m.copy != nil {
				m.copy.cancel(errRemoved)
			}
			delete(t.members, id)
			continue
		}
		t.follow(id, m, v.Near)
		sending := v.Leading || m.copy != nil
		if m.isKept() {
			t.supervise(id, m, sending, shortage)
		}
		if m.isKept() && sending {
			needs[id] = m.index
		}
		if !sending {
			m.problem = "" // The leader reports its own attempts.
		}
		if m.problem != "" {
			problems = append(problems, m.problem)
		}
	}
	t.near = v.Near
	return needs, strings.Join(problems, "; ")
}

// follow notes the progress of a member through the log.
func (t *Tracker) follow(id raft.ServerID, m *member, near uint64) {
	stored := m.stored
	m.stored = 0
	switch {
	case stored == 0 || m.copy != nil:
	case stored >= near:
		if m.copied {
			t.cfg.Log.Info("a member has caught up", "member", id, "duration", time.Since(m.since).Round(time.Second))
		}
		*m = member{index: stored}
	case !m.isKept() && stored >= t.near: // It was not behind when it confirmed the entry, and may be down since then.
	case stored != m.index && !m.isPaused():
		m.keep(stored)
	}
}

// supervise gives up on a member for which this node keeps the log, or reports its progress.
func (t *Tracker) supervise(id raft.ServerID, m *member, sending bool, shortage string) {
	stalled := time.Since(m.progressAt) > stallLimit
	if m.copy != nil {
		stalled = m.copy.isStalled()
	}
	switch {
	case shortage != "":
		t.giveUp(id, m, max(minPause, time.Since(m.since)), shortage)
	case stalled && (m.copy != nil || m.copied && sending):
		t.giveUp(id, m, minPause, fmt.Sprintf("it has made no progress for %.0f seconds: check its log, disk, CPU load, and network", stallLimit.Seconds()))
	case stalled: // It is down, or its sender no longer asks for the log.
		m.release()
	case sending && time.Since(m.reportedAt) >= reportInterval:
		m.reportedAt = time.Now()
		t.cfg.Log.Info("a member is catching up", "member", id, "table_bytes_left", m.copy.left(),
			"log_bytes_left", t.cfg.Dir.Logs().BytesAfter(m.index), "duration", time.Since(m.since).Round(time.Second))
	}
}

// giveUp ends a member's copy, releases its log, and pauses. The pause doubles with each failure.
func (t *Tracker) giveUp(id raft.ServerID, m *member, pause time.Duration, reason string) {
	if m.copy != nil {
		m.copy.cancel(fmt.Errorf("%w, because %s", errGivenUp, reason))
		m.copy = nil
	}
	pause = min(min(pause, maxPause)<<min(m.failures, 12), maxPause)
	m.failures++
	m.pausedUntil = time.Now().Add(pause)
	m.release()
	name := peer.NodeName(id)
	m.problem = fmt.Sprintf("%s has not caught up, and %s gave up because %s (it tries again from %s, or when %s restarts)",
		name, t.cfg.Name, reason, m.pausedUntil.UTC().Format(time.RFC3339), name)
	t.Abandoned.Add(1)
	t.cfg.Log.Warn("gave up on a member that is catching up", "member", id, "reason", reason, "pause", pause.Round(time.Second))
}

// RemainingBytes returns how much of the table and the log the member that is farthest behind still needs.
func (t *Tracker) RemainingBytes() (bytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range t.members {
		if m.isKept() {
			bytes = max(bytes, m.copy.left()+t.cfg.Dir.Logs().BytesAfter(m.index))
		}
	}
	return bytes
}

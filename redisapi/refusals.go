package redisapi

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/redistable"
)

const (
	maxRefusals     = 50
	refusalMemory   = 24 * time.Hour   // after the last refusal of a kind
	refusalLogPause = 10 * time.Minute // between two log lines for the same kind
	maxRefusalLines = 10               // in a minute, for all kinds together
)

// refusals counts the refused commands by their kind.
type refusals struct {
	mu      sync.Mutex
	entries []*refusal
	minute  time.Time // when the current minute of the log began
	lines   int       // in this minute
}

type refusal struct {
	kind           redistable.RefusedCommand // without Count and LastAt
	count          uint64
	last, loggedAt time.Time
}

// add counts a command. It returns the count of its kind, and reports whether to log it.
func (r *refusals) add(kind redistable.RefusedCommand) (count uint64, log bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	r.forget(now)
	i := slices.IndexFunc(r.entries, func(e *refusal) bool { return e.kind == kind })
	if i < 0 {
		if len(r.entries) == maxRefusals { // A flood of different names must not displace what applications keep sending.
			r.sort()
			r.entries = r.entries[:maxRefusals-1]
		}
		i, r.entries = len(r.entries), append(r.entries, &refusal{kind: kind})
	}
	e := r.entries[i]
	e.count, e.last = e.count+1, now
	if now.Sub(r.minute) >= time.Minute {
		r.minute, r.lines = now, 0
	}
	if log = r.lines < maxRefusalLines && now.Sub(e.loggedAt) >= refusalLogPause; log {
		r.lines, e.loggedAt = r.lines+1, now
	}
	return e.count, log
}

func (r *refusals) forget(now time.Time) {
	r.entries = slices.DeleteFunc(r.entries, func(e *refusal) bool { return now.Sub(e.last) >= refusalMemory })
}

// sort puts the most frequent entries first, and among those the latest.
func (r *refusals) sort() {
	slices.SortFunc(r.entries, func(a, b *refusal) int { return cmp.Or(cmp.Compare(b.count, a.count), b.last.Compare(a.last)) })
}

// Report returns the commands that the server has refused.
func (s *Server) Report() (report redistable.RedisReport) {
	r := &s.refusals
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forget(time.Now())
	r.sort()
	for _, e := range r.entries {
		refused := e.kind
		refused.Count, refused.LastAt = e.count, onced.InstantOf(e.last)
		report.Refused = append(report.Refused, refused)
	}
	return report
}

// commandName matches the command names of Redis and its modules. Other input can be a key or a secret that was sent by mistake.
var commandName = regexp.MustCompile(`^[A-Za-z][A-Za-z._]{0,23}$`)

// report tells operators about a command if its error is of the type unsupported. Clients that have not authenticated
// cannot add anything.
func (c *conn) report(name []byte, err error) {
	var u unsupported
	if !errors.As(err, &u) || c.tenant == "" {
		return
	}
	kind := redistable.RefusedCommand{Tenant: c.tenant, Command: "(invalid name)", Reason: u.reason, ScriptSHA1: u.script.hash, Script: u.script.beginning}
	if commandName.Match(name) {
		kind.Command = strings.ToUpper(strings.TrimSpace(string(name) + " " + u.subcommand))
	}
	count, log := c.server.refusals.add(kind)
	if !log {
		return
	}
	args := []any{"command", kind.Command, "reason", kind.Reason, "tenant", kind.Tenant, "count", count, "client", c.RemoteAddr()}
	if kind.ScriptSHA1 != "" {
		args = append(args, "script_sha1", kind.ScriptSHA1, "script", kind.Script)
	}
	c.server.Logger.Warn("refused a Redis command", args...)
}

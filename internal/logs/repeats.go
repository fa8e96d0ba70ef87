package logs

import (
	"context"
	"log/slog"
	"regexp"
	"sync"
	"time"
)

// This file keeps an outage from filling the log with one line for each request.
//
// Lines are similar if they have the same level, message, and attribute "route". The first of them begins a period, in which only
// a few are logged. At its end, one line says how many were left out.

const (
	period    = 30 * time.Second
	maxLines  = 10  // of one topic in a period
	maxTopics = 100 // beyond which routes are not told apart, because callers can choose their names
)

// essential matches the messages that are never left out. They respond to an operator, or are the only trace of an
// operation that someone must check.
var essential = regexp.MustCompile("reload|is unconfirmed|and did not run|refused a delivery|reservation was lost|" +
	"another response is already stored|shutting down before the outcome")

// SummarizeRepeats returns a logger that leaves out repetitions, unless log has the level debug. Call flush before the process ends.
func SummarizeRepeats(log *slog.Logger) (_ *slog.Logger, flush func()) {
	if log.Enabled(context.Background(), slog.LevelDebug) {
		return log, func() {}
	}
	c := &counter{log: log, lines: map[topic]int{}}
	return slog.New(repeatsHandler{log.Handler(), c}), c.flush
}

// topic is what similar lines have in common.
type topic struct {
	level          slog.Level
	message, route string
}

type counter struct {
	log *slog.Logger // without the attributes of a request

	mu    sync.Mutex
	lines map[topic]int // in the topic's current period
}

// admit counts a line, and reports whether to log it.
func (c *counter) admit(t topic) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lines[t] == 0 && len(c.lines) >= maxTopics {
		t.route = ""
	}
	if c.lines[t] == 0 {
		time.AfterFunc(period, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.end(t)
		})
	}
	c.lines[t]++
	return c.lines[t] <= maxLines
}

// end ends the period of a topic. The caller holds c.mu.
func (c *counter) end(t topic) {
	if count := c.lines[t] - maxLines; count > 0 {
		c.log.Log(context.Background(), t.level, "similar lines were left out", "count", count, "like", t.message, "route", t.route)
	}
	delete(c.lines, t)
}

func (c *counter) flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for t := range c.lines {
		c.end(t)
	}
}

type repeatsHandler struct {
	slog.Handler
	*counter
}

// Handle implements slog.Handler.
func (h repeatsHandler) Handle(ctx context.Context, r slog.Record) error {
	t := topic{level: r.Level, message: r.Message}
	for a := range r.Attrs {
		if a.Key == "route" {
			t.route = a.Value.String()
		}
	}
	if r.Message == AuditMessage || essential.MatchString(r.Message) || h.admit(t) {
		return h.Handler.Handle(ctx, r)
	}
	return nil
}

// WithAttrs implements slog.Handler.
func (h repeatsHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return repeatsHandler{h.Handler.WithAttrs(attrs), h.counter}
}

// WithGroup implements slog.Handler.
func (h repeatsHandler) WithGroup(name string) slog.Handler {
	return repeatsHandler{h.Handler.WithGroup(name), h.counter}
}

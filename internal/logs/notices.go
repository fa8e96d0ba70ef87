package logs

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// This file keeps the last elections and warnings of a node in memory, as short texts for operators. The log
// contains the same warnings with all details.

const (
	// MaxNotices is the number of notices that are kept.
	MaxNotices = 50
	// similarPeriod is the time within which a repeated warning replaces the previous one.
	similarPeriod = 10 * time.Minute
	maxValue      = 200 // characters of an attribute
)

// Notices contains the last notices. It is safe for concurrent use.
type Notices struct {
	mu       sync.Mutex
	entries  []entry // newest last
	revision uint64
}

type entry struct {
	admin.Notice
	message string // the message of a warning, without its reason; "" for other notices
}

// NewNotices returns empty Notices.
func NewNotices() *Notices { return &Notices{revision: uint64(time.Now().UnixNano())} }

// Notices returns the notices, newest last, and their revision. The revision is different after each change and after a
// restart of the process.
func (l *Notices) Notices() ([]admin.Notice, uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	notices := make([]admin.Notice, len(l.entries))
	for i, e := range l.entries {
		notices[i] = e.Notice
	}
	return notices, l.revision
}

// Add adds a notice.
func (l *Notices) Add(n admin.Notice) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n.Times = 1
	l.add(entry{Notice: n})
}

func (l *Notices) add(e entry) {
	l.entries = append(l.entries, e)
	l.entries = slices.Delete(l.entries, 0, max(len(l.entries)-MaxNotices, 0))
	l.revision++
}

// warn adds a warning. It replaces the last one with the same message, so that a problem that affects many requests does
// not displace all other notices.
func (l *Notices) warn(r slog.Record, attrs []slog.Attr) {
	e := entry{Notice: admin.Notice{At: onced.InstantOf(r.Time), Level: "warn", Times: 1}, message: r.Message}
	e.Text, e.Details = describe(r.Message, attrs)
	if r.Level >= slog.LevelError {
		e.Level = "error"
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.entries, func(old entry) bool { return old.message == e.message })
	if i >= 0 && e.At.Sub(l.entries[i].At) < similarPeriod {
		e.Times += l.entries[i].Times
		l.entries = slices.Delete(l.entries, i, i+1)
	}
	l.add(e)
}

// describe returns a message with its reason, such as "the lookup failed: timeout", and its other attributes.
func describe(message string, attrs []slog.Attr) (text string, details map[string]string) {
	details = map[string]string{}
	for _, a := range attrs {
		value := a.Value.Resolve().String()
		if a.Value.Kind() == slog.KindTime {
			value = a.Value.Time().UTC().Format(time.RFC3339)
		}
		value = fmt.Sprintf("%.*s", maxValue, strings.Join(strings.Fields(value), " "))
		switch a.Key {
		case "err", "error", "reason":
			message += ": " + value
		case "stack", "console": // The log has the stack, and the link consists of other attributes.
		default:
			if value != "" {
				details[a.Key] = value
			}
		}
	}
	return message, details
}

// Handler returns a handler that passes records to next, and also adds warnings and errors to the notices.
func (l *Notices) Handler(next slog.Handler) slog.Handler { return &handler{next: next, log: l} }

type handler struct {
	next   slog.Handler
	log    *Notices
	parent *handler    // nil for the first handler
	attrs  []slog.Attr // in addition to those of parent; they are combined only for a warning
}

// Enabled implements slog.Handler.
func (h *handler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn || h.next.Enabled(ctx, level)
}

// Handle implements slog.Handler. It adds no notices for warnings of the Raft library, because they describe its internals.
// The node itself reports elections and members that do not respond.
func (h *handler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelWarn && !strings.HasPrefix(r.Message, "raft") {
		var attrs []slog.Attr
		r.Attrs(func(a slog.Attr) bool {
			attrs = append(attrs, a)
			return true
		})
		for p := h; p != nil; p = p.parent {
			attrs = slices.Concat(p.attrs, attrs)
		}
		h.log.warn(r, attrs)
	}
	if r.Message != AuditMessage && !h.next.Enabled(ctx, r.Level) {
		return nil
	}
	return h.next.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h *handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &handler{h.next.WithAttrs(attrs), h.log, h, attrs}
}

// WithGroup implements slog.Handler.
func (h *handler) WithGroup(name string) slog.Handler {
	return &handler{h.next.WithGroup(name), h.log, h, nil}
}

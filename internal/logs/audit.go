package logs

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
)

// This file writes the audit log: who did what, from where, and with which outcome (docs/security.md#audit-log).
//
// Its lines are part of the process's log, and have the message [AuditMessage]. They are written at every log level. Refusals
// are limited, because anyone can cause them.

// AuditMessage is the message of every line.
const AuditMessage = "audit"

// The ways in which a call arrives.
const (
	ViaAPI     = "api"
	ViaConsole = "console"
	ViaRedis   = "redis"
)

// Actor describes the sender of a call.
type Actor struct {
	Who          string // the name of its token; "" if it has no known one
	Remote       string // host:port
	Via          string
	ForwardedFor string // the header X-Forwarded-For, which the sender can choose
}

// Limits for each window.
const (
	window             = time.Minute
	refusalsPerAddress = 10
	refusingAddresses  = 100
	forbiddenPerToken  = 1000
	forbiddenTokens    = 1000
	consoleReads       = 10_000
)

// Audit is an audit log. It is safe for concurrent use.
type Audit struct {
	handler                   slog.Handler
	refused, forbidden, reads throttle
}

// NewAudit returns an Audit that writes to a logger.
func NewAudit(logger *slog.Logger) *Audit {
	l := &Audit{handler: logger.Handler()}
	l.refused = throttle{perSource: refusalsPerAddress, sources: refusingAddresses, report: l.suppressed(onced.CodeUnauthenticated)}
	l.forbidden = throttle{perSource: forbiddenPerToken, sources: forbiddenTokens, report: l.suppressed(onced.CodeForbidden)}
	l.reads = throttle{perSource: 1, sources: consoleReads, admitOthers: true}
	return l
}

// Record logs a call.
func (l *Audit) Record(ctx context.Context, a Actor, verb string, attrs ...slog.Attr) {
	all := append([]slog.Attr{slog.String("who", a.Who), slog.String("remote", a.Remote), slog.String("verb", verb)}, attrs...)
	all = append(all, slog.String("via", a.Via))
	if a.ForwardedFor != "" {
		all = append(all, slog.String("forwarded_for", Shorten(a.ForwardedFor)))
	}
	l.write(ctx, all)
}

// Read logs that the actor has received the stored content of a key. A page of the console reads its key again and again,
// so it gets one line per minute.
func (l *Audit) Read(ctx context.Context, a Actor, verb string, id onced.ID, attrs ...slog.Attr) {
	if a.Via == ViaConsole && !l.reads.admit(strings.Join([]string{a.Who, host(a.Remote), Shorten(a.ForwardedFor), id.Digest()}, " ")) {
		return
	}
	l.Record(ctx, a, "read", append([]slog.Attr{
		slog.String("call", verb), slog.String("tenant", id.Tenant), AuditScope(id), slog.String("key", string(id.Key)),
		slog.String("outcome", "ok"),
	}, attrs...)...)
}

// Refusal logs a call that was refused because of its credentials, unless there are too many.
func (l *Audit) Refusal(ctx context.Context, a Actor, verb string, p *onced.Problem, attrs ...slog.Attr) {
	limit, source := &l.refused, host(a.Remote)
	if p.Code == onced.CodeForbidden && a.Who != "" {
		limit, source = &l.forbidden, a.Who
	}
	if limit.admit(source) {
		l.Record(ctx, a, verb, append([]slog.Attr{slog.String("outcome", string(p.Code)), slog.String("detail", p.Detail)}, attrs...)...)
	}
}

// Flush logs the counts of suppressed lines without waiting for the end of the minute.
func (l *Audit) Flush() {
	l.refused.end()
	l.forbidden.end()
	l.reads.end()
}

func (l *Audit) suppressed(outcome onced.Code) func(source string, count int) {
	return func(source string, count int) {
		l.write(context.Background(), []slog.Attr{
			slog.String("verb", "suppressed"), slog.String("outcome", string(outcome)), slog.String("source", source), slog.Int("count", count),
		})
	}
}

// token matches the tokens of the API. People paste them into the wrong field, such as the user name of a Redis client.
var token = regexp.MustCompile(`onced_(c_)?[a-z2-7]{30,}`)

func (l *Audit) write(ctx context.Context, attrs []slog.Attr) {
	r := slog.NewRecord(time.Now(), slog.LevelInfo, AuditMessage, 0)
	for _, a := range attrs {
		if a.Value.Kind() == slog.KindString && strings.Contains(a.Value.String(), "onced_") {
			a.Value = slog.StringValue(token.ReplaceAllString(a.Value.String(), "[token]"))
		}
		r.AddAttrs(a)
	}
	_ = l.handler.Handle(ctx, r) // There is no other place to report an error.
}

func host(remote string) string {
	if h, _, err := net.SplitHostPort(remote); err == nil {
		return h
	}
	return remote
}

// Shorten limits the length of a text that a caller has chosen.
func Shorten(text string) string {
	const most = 512
	if len(text) > most {
		return text[:most] + "..."
	}
	return text
}

// AuditScope returns the attribute for the scope of a key. With scope: route, that is the method and the path of a request. A path
// can contain a secret, so the key's digest then identifies the record instead.
func AuditScope(id onced.ID) slog.Attr {
	if strings.Contains(id.Scope, " /") {
		return slog.String("key_digest", id.Digest())
	}
	return slog.String("scope", id.Scope)
}

// otherSources is the name under which a full throttle reports all further sources.
const otherSources = "others"

// throttle admits a number of events for each source in a window, which begins with its first event.
type throttle struct {
	perSource   int
	sources     int                            // how many it remembers
	admitOthers bool                           // admit all events of further sources, instead of none
	report      func(source string, count int) // receives what a window has suppressed; nil = nothing does

	mu     sync.Mutex
	events map[string]int // by source; nil between windows
	others int
	timer  *time.Timer
}

// admit counts an event, and reports whether to log it.
func (t *throttle) admit(source string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.events == nil {
		t.events, t.timer = map[string]int{}, time.AfterFunc(window, t.end)
	}
	if t.events[source] == 0 && len(t.events) == t.sources {
		t.others++
		return t.admitOthers
	}
	t.events[source]++
	return t.events[source] <= t.perSource
}

// end ends the window.
func (t *throttle) end() {
	t.mu.Lock()
	events, others := t.events, t.others
	if t.events, t.others = nil, 0; events != nil {
		t.timer.Stop()
	}
	t.mu.Unlock()
	if t.report == nil {
		return
	}
	for _, source := range slices.Sorted(maps.Keys(events)) {
		if suppressed := events[source] - t.perSource; suppressed > 0 {
			t.report(source, suppressed)
		}
	}
	if others > 0 {
		t.report(otherSources, others)
	}
}

// ConsoleCall is the kind of a call that the console passes to the API. It travels in the context, so that no header can
// claim it.
type ConsoleCall int

// The kinds of calls.
const (
	NotConsole ConsoleCall = iota
	ConsolePage
	ConsoleSignIn
)

type consoleKey struct{}

// WithConsoleCall marks a context as that of a call from the console.
func WithConsoleCall(ctx context.Context, kind ConsoleCall) context.Context {
	return context.WithValue(ctx, consoleKey{}, kind)
}

// ConsoleCallOf returns the mark of WithConsoleCall.
func ConsoleCallOf(ctx context.Context) ConsoleCall {
	kind, _ := ctx.Value(consoleKey{}).(ConsoleCall)
	return kind
}

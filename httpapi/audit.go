package httpapi

import (
	"log/slog"
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/tokens"
)

func actorOf(r *http.Request, who string) logs.Actor {
	a := logs.Actor{Who: who, Remote: r.RemoteAddr, Via: logs.ViaAPI, ForwardedFor: r.Header.Get("X-Forwarded-For")}
	if logs.ConsoleCallOf(r.Context()) != logs.NotConsole {
		a.Via = logs.ViaConsole
	}
	return a
}

// audit logs an operator's call, whether it succeeded or not. After CodeUnavailable, the call may have
// taken effect.
func (c *call) audit(action string, err error, attrs ...slog.Attr) {
	outcome := "ok"
	if err != nil {
		outcome = string(onced.CodeOf(err))
	}
	attrs = append(attrs, slog.String("outcome", outcome), slog.String("request_id", c.info.requestID))
	c.auditLog.Record(c.r.Context(), actorOf(c.r, c.caller.Name), action, attrs...)
}

// auditRead logs that a person has received a record's response or checkpoint. Applications and gateways receive them all
// the time, and without tokens, nobody can be told from them.
func (c *call) auditRead(call string, id onced.ID, r onced.Record) {
	if (r.Response != nil || r.Checkpoint != nil) && c.caller.Roles&tokens.ReadsAreAudited != 0 && !c.caller.anonymous {
		c.auditLog.Read(c.r.Context(), actorOf(c.r, c.caller.Name), call, id, slog.String("request_id", c.info.requestID))
	}
}

// auditRefusal logs a call if err refuses its credentials, or what they tried to do.
func (c *call) auditRefusal(err error) {
	p, who := onced.AsProblem(err), c.caller.Name
	attrs := []slog.Attr{slog.String("request_id", c.info.requestID)}
	switch {
	case c.caller.suspended:
	case p.Code == onced.CodeForbidden && who != "":
		attrs = append(attrs, slog.String("path", logs.Shorten(c.r.URL.EscapedPath())))
	case p.Code != onced.CodeForbidden && p.Code != onced.CodeUnauthenticated:
		return
	case logs.ConsoleCallOf(c.r.Context()) == logs.ConsolePage && c.r.Header.Get("Authorization") == "":
		return // The console finds out in this way that it must ask for a token.
	}
	if server, ok := c.r.Context().Value(http.ServerContextKey).(*http.Server); ok {
		c.flushAudit.Do(func() { server.RegisterOnShutdown(c.auditLog.Flush) })
	}
	c.auditLog.Refusal(c.r.Context(), actorOf(c.r, who), c.verb(), p, attrs...)
}

// verb returns the name of the call in the audit log.
func (c *call) verb() string {
	if logs.ConsoleCallOf(c.r.Context()) == logs.ConsoleSignIn {
		return "sign_in"
	}
	return c.info.call
}

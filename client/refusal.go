package client

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/wire"
)

// WriteRefusal responds to a request if err is the refusal of a guard, and reports whether it is. The response is the one
// that Middleware sends for its own guards. It says that nothing was executed, so a protected request leaves its key
// unused. Call it only if the handler has had no effect outside of Once and Step.
func WriteRefusal(w http.ResponseWriter, r *http.Request, err error) bool {
	if !onced.CodeOf(err).IsGuard() {
		return false
	}
	(&operation{w: w, r: r}).fail(err)
	return true
}

// WriteError responds with an error of [Operation.Call]. An *onced.Problem is sent as JSON, with the headers that Middleware
// would send, and without its record or cause. Any other error can contain private data, so it becomes a plain 500.
// Behind Middleware, the outcome of the request becomes unknown, because its handler may have had an effect before the call.
// To report another outcome, set the header Onced-Outcome first.
func WriteError(w http.ResponseWriter, err error) {
	if _, ok := errors.AsType[*onced.Problem](err); !ok {
		http.Error(w, http.StatusText(http.StatusInternalServerError), http.StatusInternalServerError)
		return
	}
	reported := w.Header().Get(protect.OutcomeHeader)
	p := publicProblem(w.Header(), err)
	if isInner(err) || mayHaveEffect(w) {
		w.Header().Set(protect.OutcomeHeader, cmp.Or(reported, "unknown"))
	}
	wire.WriteProblem(w, p, 0)
}

// publicProblem returns the problem that the client of a service gets for err, and sets its headers in h.
func publicProblem(h http.Header, err error) *onced.Problem {
	p := *onced.AsProblem(err)
	switch {
	case p.Code == onced.CodeUnavailable && p.RetryAfter <= 0:
		p.RetryAfter = time.Second
	case p.Code == onced.CodeUnauthenticated:
		h.Set("WWW-Authenticate", "Bearer")
	case p.Code == onced.CodeRequestInProgress || p.Code == onced.CodeOutcomeUnknown || p.Code == onced.CodePending:
		h.Set(protect.OutcomeHeader, "unknown") // A gateway in front of the service must not store the refusal.
	case p.Code.IsGuard():
		h.Set(protect.OutcomeHeader, "not-executed") // The key must stay unused there too.
	case p.Code == onced.CodePaymentCanceled:
		h.Set(protect.OutcomeHeader, onced.OutcomeDeclined)
	}
	p.Record = nil // The client must not see the token.
	return &p
}

// noteRefusal tells the protected request around a call of Once, if any, whether the call has to wait for a guard.
func noteRefusal(ctx context.Context, err error) {
	if o, ok := ctx.Value(operationKey{}).(*operation); ok {
		o.innerWaits.Store(onced.CodeOf(err).IsGuard() && onced.AsProblem(err).Advice() == onced.RetrySameKey)
	}
}

// releasesDecline reports whether a decline by its status only passes on the advice to wait, so that it must not be stored.
// That requires a promise that the handler has had no effect before it, which Steps makes.
func (o *operation) releasesDecline() bool {
	switch {
	case !o.innerWaits.Load():
		return false
	case o.Steps:
		return true
	}
	o.Logger.Warn("client: a response is stored as final, although a guard in its handler has advised to wait; respond with WriteRefusal")
	return false
}

var refusalLoggedAt atomic.Int64 // in Unix seconds

// shouldLog reports whether to log a failed reserve. Keys that are turned away get one line per second.
func shouldLog(err error) bool {
	now := time.Now().Unix()
	return onced.AsProblem(err).Refused == "" || refusalLoggedAt.Swap(now) != now
}

package gateway

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// This file checks a 401 or a 429 with the route's lookup. A service can pass on either status from its provider after the
// operation has had its effect (docs/gateway.md#outcomes).

// doubt reports whether the response needs that check. Its outcome is then unknown until confirm has the evidence.
func (o *operation) doubt(r *response, h http.Header) bool {
	_, reported := protect.ReportedOutcome(h)
	switch {
	case reported, r.outcome != protect.NotExecuted, !o.policy.CanProbe():
		return false
	case r.meaning == http.StatusUnauthorized && o.policy.Contract.Acknowledges: // A forged delivery must not block the real event.
		return false
	case r.meaning != http.StatusUnauthorized && r.meaning != http.StatusTooManyRequests:
		return false
	}
	r.outcome, r.reason = protect.Unknown, stored.UnconfirmedRejection
	return true
}

// confirm looks up the operation of a doubted response. If it has happened, confirm stores and sends what the lookup has found,
// and returns true. Otherwise, it updates r. The handler has responded, so "not found" counts at once.
func (o *operation) confirm(r *response) (responded bool) {
	attempt := onced.Record{Token: o.token, Attempt: o.attempt}
	ctx, q := context.WithoutCancel(o.req.Context()), o.query()
	found, err := q.Send(ctx, attempt, o.hadLabels)
	rejectedAlike := lookup.StatusOf(err) == r.meaning
	loginExpired := rejectedAlike && r.meaning == http.StatusUnauthorized
	switch {
	case found != nil && o.g.settler().MayFindOther(ctx, q):
		o.probe = ProbeAmbiguous
	case found != nil:
		o.probe = ProbeFound
		o.log.Info("gateway: the lookup found that the operation happened despite its status", "status", r.meaning)
		o.sendFound(o.settle(lookup.FoundEnding(o.policy, found), nil))
		return true
	case err == nil || loginExpired:
		o.probe = ProbeNotFound
		r.outcome, r.reason = protect.NotExecuted, ""
	default:
		o.probe = ProbeFailed
		r.throttled = rejectedAlike
		o.logUnknown(r.reason + ": " + err.Error())
	}
	return false
}

// spreadRetries delays the retry of an unconfirmed rejection for a moment. Throttled clients return together, and their lookups
// would use up the rate limit before any of them can run.
func (o *operation) spreadRetries(rec onced.Record) {
	if rec.UnknownReason == stored.UnconfirmedRejection {
		ctx, cancel := o.admission().WaitContext(rand.N(time.Second))
		defer cancel()
		<-ctx.Done()
	}
}

var errNotStored = errors.New("the response is not stored")

// sendFound responds with what a lookup has found, once that is stored.
func (o *operation) sendFound(result protect.Result) {
	if found, err := o.replayFound(result, errNotStored); err == nil {
		o.replay(found.Record)
	} else {
		o.sendUnknown(true)
	}
}

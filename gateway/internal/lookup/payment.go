package lookup

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/internal/protect"
)

// This file looks up the order of an interrupted payment in the background. The cluster says whether it may, and judges the
// answer (spec §3.19).

// interruptedPayment is the lookup for the order of an unknown record.
type interruptedPayment struct {
	*Order
	proof bool // the route has proof, and the service does not take this lookup for that of a stranger
}

// paymentOf returns the lookup for the order of rec, or nil if no route of this gateway has one. request is the client's
// request, or nil.
func (r *Resolver) paymentOf(rec onced.Record, request *http.Request) *interruptedPayment {
	if r.deps.Lookups == nil || !rec.Subject.HasOrder() || rec.Imported || rec.ErasedAt != 0 {
		return nil
	}
	cfg, isClients := r.deps.Settings(), request != nil
	s, ok := r.standInFor(cfg, rec, request)
	if !ok || !s.match.Policy.HasPays() {
		return nil
	}
	payment, target := s.match.PaymentOf(rec)
	if payment == nil {
		return nil
	}
	isTrusted := isClients || cfg.ProbeHeaders != nil || target.Host != ""
	order := NewOrder(r.deps.Upstream, cfg, s.match.Policy, s.request, target)
	return &interruptedPayment{Order: order, proof: payment.Proof && isTrusted}
}

// dueAfter returns how long after the outcome of rec became unknown its order is looked up.
func (p *interruptedPayment) dueAfter(rec onced.Record, isSender bool) time.Duration {
	due := protect.MayRunUntil(rec).Add(MinPause) // The cluster's clock can be behind.
	if p.policy.CanProbe() {                      // Only a lookup by key can find the response, so it gets its time.
		due = max(due, p.policy.AttemptWindow(rec).RetryUntil(rec))
	}
	if !isSender && rec.ReportedUnknownAt != 0 {
		due = due.Add(senderFirst)
	}
	return due.Sub(rec.UnknownSince())
}

// resolveOrder is resolve for the order of rec.
func (r *Resolver) resolveOrder(ctx context.Context, u *unknownOperation, rec onced.Record) (next time.Time) {
	p := r.paymentOf(rec, u.request)
	if u.denials%2 == 1 { // The client's credentials can have expired, so they take turns with lookup_headers.
		p = cmp.Or(r.paymentOf(rec, nil), p)
	}
	if p == nil {
		return time.Time{}
	}
	// Either measure of the time that has passed is enough, because this machine's clock can be wrong.
	passed := max(time.Since(rec.UnknownSince().Time()), time.Since(u.since))
	if wait := p.dueAfter(rec, u.request != nil) - passed; wait > 0 {
		return time.Now().Add(wait)
	}
	if u.request == nil {
		if turn := r.deps.nextTurn(ctx, orderTurn, rec.ID); time.Now().Before(turn) {
			return turn
		}
	}
	log := protect.WithRecord(r.deps.Logger.With("request_id", outbound.RequestIDOf(p.request)), rec.ID, rec)
	granted, err := r.deps.Lookups.Questions(ctx, onced.QuestionsRequest{
		Order: rec.Subject.Pays.Name, Tenant: rec.Tenant, Scope: rec.Scope, Key: rec.Key, Token: rec.Token,
	})
	if len(granted.Questions) == 0 {
		log.Debug("gateway: the order cannot be looked up now", "error", err)
		return u.again()
	}
	q := granted.Questions[0]
	answer, err := protect.CallWithin(ctx, q.Within, p.Send)
	if err != nil {
		log.Warn("gateway: the lookup of the order did not settle the outcome", "reason", err)
		answer.Status = onced.OrderUnknown
	}
	after, err := r.deps.Lookups.Answer(ctx, onced.AnswerRequest{ID: rec.ID, Token: q.Token, OrderStatus: answer.Status, Proof: p.proof})
	if err == nil && after.State != onced.StateUnknown {
		log.Info("gateway: the lookup of the order has settled the outcome", "lookup", string(answer.Status))
		return time.Time{}
	}
	if answer.Denial != nil {
		log.Warn("gateway: the service does not show the order to a lookup in the background; set lookup_headers", "status", answer.Denial.Status)
		u.denials++
	}
	next = u.again()
	if u.request == nil {
		r.deps.setNextTurn(ctx, log, orderTurn, rec.ID, time.Until(next))
	}
	return next
}

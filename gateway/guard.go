package gateway

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/protect"
)

// This file admits the requests of a route with a guard (docs/guards.md). They wait here, and not in the reserve: that would
// hold a slot, and would not look up a blocker whose outcome becomes unknown in the meantime.

const (
	// guardPause is the pause before another reserve if there is no running operation to wait for.
	guardPause = 200 * time.Millisecond
	// maxBlockerPages limits the search for blockers.
	maxBlockerPages = 10
)

// admitGuarded is admit for a route with a guard.
func (o *operation) admitGuarded() (granted onced.ReserveResult, err error) {
	end := time.Now().Add(o.wait)
	for lookups := 0; ; {
		if o.admitted = o.g.enter(o.cfg, o.policy); !o.admitted {
			if err == nil || !o.pause(time.Until(end), guardPause) { // All who wait for one operation return at once.
				return o.replayWithoutSlot()
			}
			continue
		}
		if granted, err = o.reserve(0); err == nil && !granted.Replayed {
			return granted, nil
		}
		o.leave()
		asked, denial := o.order.Conclude(err)
		again := false
		switch code := onced.CodeOf(err); {
		case err != nil && denial != nil:
			o.noteDenial(denial)
			return granted, denial
		case asked && (code == onced.CodeGuardInProgress || code == onced.CodeOutcomeUnknown): // Each reserve costs the service a lookup.
			p := onced.AsProblem(err)
			again = p.Advice() == onced.RetrySameKey && o.pause(time.Until(end), max(p.RetryAfter, lookup.MinPause))
		case code == onced.CodeRequestInProgress && onced.AsProblem(err).Record == nil: // Another request is looking up the order.
			again = o.pause(time.Until(end), guardPause)
		case code == onced.CodeRequestInProgress:
			again = time.Now().Before(end) && o.awaitEnd(time.Until(end))
		case code == onced.CodeGuardInProgress:
			again = time.Now().Before(end) && o.awaitBlocker(time.Until(end))
		case code == onced.CodeGuardUnknown:
			var changed bool
			changed, err = o.lookUpBlockers(err, lookups == 0)
			if lookups++; changed && lookups <= lookup.MaxBlockerLookups {
				continue
			}
			lookups = 0
			again = onced.AsProblem(err).Advice() == onced.RetrySameKey && o.pause(time.Until(end), lookup.MinPause)
		}
		if !again {
			return granted, err
		}
	}
}

// waitContext returns a context that ends after d, when the client disconnects, or when a shutdown begins.
func (o *operation) waitContext(d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(o.req.Context(), d)
	stop := context.AfterFunc(o.g.closing, cancel)
	return ctx, func() { stop(); cancel() }
}

// stillWanted reports whether a request that has waited for its turn may start.
func (o *operation) stillWanted() bool {
	return o.req.Context().Err() == nil && o.g.closing.Err() == nil
}

// pause waits for about d, but at most for left. It reports whether the request should try again.
func (o *operation) pause(left, d time.Duration) bool {
	ctx, cancel := o.waitContext(min(left, d+rand.N(d/4)))
	defer cancel()
	<-ctx.Done()
	return left > 0 && o.stillWanted()
}

// awaitBlocker waits for up to left until a running operation that blocks the request has ended. It reports whether the
// request should try again.
func (o *operation) awaitBlocker(left time.Duration) bool {
	end := time.Now().Add(left)
	ctx, cancel := o.waitContext(left + o.g.RequestTimeout)
	defer cancel()
	running, err := o.blockers(ctx, onced.StateInProgress)
	if err == nil && len(running) > 0 {
		rec := slices.MaxFunc(running, func(a, b onced.Record) int { return cmp.Compare(a.LeaseExpiresAt, b.LeaseExpiresAt) })
		wait := min(left, rec.Lease, onced.MaxWait) // With on_unknown: retry, the end of its lease changes no state.
		_, err = o.g.Internal.Get(ctx, onced.GetRequest{ID: rec.ID, Wait: wait})
		if err == nil || onced.CodeOf(err) == onced.CodeKeyNotFound {
			return o.stillWanted()
		}
	}
	return o.pause(max(time.Until(end), time.Millisecond), guardPause)
}

// blockers returns the records in a state that share a guard with the request.
func (o *operation) blockers(ctx context.Context, state onced.State) (all []onced.Record, err error) {
	for _, g := range slices.Compact(o.reservation.Request.WithDefaults().Subject.Guards()) {
		list := onced.ListRequest{Tenant: o.id.Tenant, State: state}
		if g.AcrossAccounts {
			list.Tenant, list.AllTenants = "", true
		}
		found, err := o.underGuard(ctx, g, list)
		if err != nil {
			return nil, err
		}
		for _, rec := range found {
			if !slices.ContainsFunc(all, func(r onced.Record) bool { return r.ID == rec.ID }) {
				all = append(all, rec)
			}
		}
	}
	return all, nil
}

// underGuard returns the other records of a list that have one of the request's guards with the same value. Their labels can
// have other names.
func (o *operation) underGuard(ctx context.Context, g onced.Guard, list onced.ListRequest) (found []onced.Record, err error) {
	list.LabelValue, list.Limit = o.reservation.Request.WithDefaults().Subject.Value(g), onced.MaxListLimit
	for range maxBlockerPages {
		page, err := o.g.Internal.List(ctx, list)
		if err != nil {
			return nil, err
		}
		for _, rec := range page.Records {
			same := func(other onced.Guard) bool {
				isCounted := !list.AllTenants || rec.Tenant == o.id.Tenant || other.AcrossAccounts
				return isCounted && other.Name == g.Name && onced.SameLabelValue(rec.Subject.Value(other), list.LabelValue)
			}
			if rec.ID != o.id && slices.ContainsFunc(rec.Subject.Guards(), same) {
				found = append(found, rec)
			}
		}
		if list.Cursor = page.NextCursor; list.Cursor == "" {
			return found, nil
		}
	}
	return nil, onced.Problemf(onced.CodeUnavailable, "too many operations have the same label")
}

// followGuard handles a redirect that asks the client to repeat a request with once_per or pays at another URL. Nothing has
// happened here, so a stored redirect must not block the request there. But if no guard applies there, the stored
// redirect is all that stops a new key.
func (o *operation) followGuard(r *response) {
	switch match, _ := o.matchLocation(r.header.Get("Location")); {
	case match.Policy.HasOncePer(), match.Policy.HasPays():
		r.mark = onced.OutcomeDeclined
	case r.outcome == protect.NotExecuted && o.g.logLimit.due(o.policy.Match, "unguarded redirect"):
		o.log.Warn("gateway: the upstream redirects a request with once_per or pays to a path without that guard, where a new key can run the operation again; "+
			"give the route of that path the guard too", "route", o.policy.Match)
	}
}

// noteGuarded logs the refusal of a guard. Like the key, the label's value can be confidential.
func (o *operation) noteGuarded(p *onced.Problem) {
	switch {
	case p.Code == onced.CodeGuardDone && o.policy.Contract.WarnsOfConflicts && !o.policy.HasPays():
		o.log.Warn("gateway: once_per refused a delivery with a new key; if it is another event, use one_at_a_time or another label", o.keyAttrs()...)
	case p.Code == onced.CodeGuardUnknown && p.Advice() == onced.RetryStop && o.g.logLimit.due(o.policy.Match, "blocked"):
		o.log.Warn("gateway: an unknown outcome blocks new keys until an operator settles it; see onced keys list --state unknown --all-tenants", "route", o.policy.Match)
	case o.g.logLimit.due(o.policy.Match, string(p.Code)):
		o.log.Info("gateway: a guard refused a new key", "route", o.policy.Match, "code", string(p.Code), "tenant", o.id.Tenant, "key_digest", o.id.Digest())
	}
}

// noteDenial logs that the lookup of an order has refused a client. A mistake in its path looks the same.
func (o *operation) noteDenial(d *lookup.Denial) {
	if d != nil && o.g.logLimit.due(o.policy.Match, http.StatusText(d.Status)) {
		o.log.Warn("gateway: the lookup does not show an order to its client; if that affects all payments, check the path in pays.lookup, "+
			"which must accept the client's headers unless it is a full URL, and respond with 200 even if the order has no payment yet", "route", o.policy.Match, "status", d.Status)
	}
}

package gateway

import (
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/internal/protect"
)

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

package gateway

import (
	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/protect"
)

// This file reports what nobody else would notice: a replay and an unprotected request look like a success, and the senders
// of webhooks show errors to nobody.

// ownerSuffix returns what the owner of a record stores about its request, besides the fingerprint.
func ownerSuffix(c routes.Comparison) (suffix string) {
	if c.Whole != "" {
		suffix = protect.Witness(c.Whole)
	}
	if c.Corrected != "" {
		suffix += protect.Tag(c.Corrected)
	}
	return suffix
}

// noteDifference reports if a request that is about to be replayed from rec differs outside only_fields.
func (o *operation) noteDifference(rec onced.Record) {
	if !o.policy.HasOnlyFields() {
		return
	}
	if o.differs = protect.WitnessesDiffer(rec.Owner, o.reservation.Request.OwnerSuffix); o.differs {
		o.log.Warn("gateway: a replayed request differs from the first one outside only_fields, and did not run; if it is another operation, add what differs to key_from",
			o.keyAttrs()...)
	}
}

// noteRefusal logs an error that later deliveries would get too, if the client will not tell anybody about it. It also
// logs the refusals of guards.
func (o *operation) noteRefusal(p *onced.Problem) {
	switch {
	case p.Code.IsGuard():
		o.noteGuarded(p)
	case p.Code == onced.CodeKeyRequired && o.policy.HasPays() && o.g.logLimit.due(o.policy.Match, string(p.Code)):
		o.log.Warn("gateway: a payment without a key was refused; if your clients send none, see docs/payments.md#clients-without-keys", "route", o.policy.Match)
	case !o.policy.Contract.WarnsOfConflicts:
	case p.Code == onced.CodeConflict:
		o.log.Warn("gateway: a delivery differs from the first one with its key, and did not run; if it is another event, add what differs to key_from, and otherwise to ignore_fields",
			o.keyAttrs()...)
	case p.Advice() == onced.RetryFix && o.g.logLimit.due(o.policy.Match, string(p.Code)): // anybody can send such requests
		o.log.Warn("gateway: a delivery was refused, and its sender may give up", "route", o.policy.Match, "reason", p.Detail)
	}
}

// noteUnprotected warns once per route if an optional key is missing from the URL or the body. A typo in key_from would
// otherwise turn protection off in silence.
func (g *Gateway) noteUnprotected(cfg *activeConfig, p *routes.Policy) {
	if !p.KeyOptional() || p.KeysInHeaders() {
		return
	}
	if _, logged := cfg.warned.LoadOrStore(p, true); !logged {
		g.Logger.Warn("gateway: a request has no key, so it passes unprotected; if it should have one, check the names in key_from, including their case",
			"route", p.Match)
	}
}

// keyAttrs returns log attributes that identify the route and the key of a request without a reservation.
func (o *operation) keyAttrs(more ...any) []any {
	return append([]any{"route", o.policy.Match, "tenant", o.id.Tenant, "key_digest", o.id.Digest(), o.consoleLink()}, more...)
}

package gateway

import (
	"context"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/issuers"
	"github.com/onced/onced/internal/protect"
)

// With account: jwt:CLAIM, the tenant depends on the issuer, and a retry can have another one. So before an operation runs,
// the gateway looks for its key under the other issuers (see package issuers). If jwt_issuer lists that issuer, the request
// continues with the record there. Otherwise, it is refused, because nothing proves that both tokens belong to the same person.

var (
	errOtherIssuer error = &onced.Problem{Code: onced.CodeConflict, Retry: onced.RetryStop,
		Detail: "the key was first used with a token of another issuer (iss) for an account of the same name, and that request may have taken effect; " +
			"if both issuers have the same accounts, the gateway's operator must list them in jwt_issuer"}
	errRunsUnderOtherIssuer error = &onced.Problem{Code: onced.CodeRequestInProgress, RetryAfter: time.Second,
		Detail: "a request with the same key and a token of another issuer (iss) is still running; see the gateway's option jwt_issuer"}
)

// otherSpellings contains issuers that are known to have a second name. Unlike the notes, it also leads to the keys of
// earlier releases.
var otherSpellings = map[string][]string{"https://accounts.google.com": {"accounts.google.com"}, "accounts.google.com": {"https://accounts.google.com"}}

// admitAcrossIssuers runs the admission, but returns a reservation only if no other issuer has the key.
func (o *operation) admitAcrossIssuers() (onced.ReserveResult, error) {
	if !o.cfg.Account.FromToken() {
		return o.admission().Run()
	}
	request := o.reservation.Request // A reserve can change it.
	for moved := false; ; moved = true {
		granted, err := o.admission().Run()
		if onced.CodeOf(err).IsGuard() && !moved { // The operation that blocks a retry can be its own.
			if _, issuer, _ := o.findUnderOtherIssuer(); issuer != "" {
				o.reservation.Request = request
				o.moveTo(issuer)
				continue
			}
		}
		if err != nil || granted.Replayed {
			return granted, err
		}
		other, issuer, err := o.findUnderOtherIssuer()
		if err == nil && other == nil {
			if err = o.guardUnderOtherIssuers(); err == nil {
				return granted, nil
			}
		}
		o.abandon(request)
		switch {
		case onced.CodeOf(err).IsGuard():
		case err != nil:
			err = onced.Problemf(onced.CodeUnavailable, "the key could not be checked for other issuers (%s); nothing was started", onced.AsProblem(err).Code)
		case issuer != "" && !moved:
			o.moveTo(issuer)
			continue
		case issuer != "" || other.State == onced.StateInProgress: // The other request may have given way too.
			err = errRunsUnderOtherIssuer
		default:
			o.log.Warn("gateway: refusing a key that an account of the same name has used with another issuer; if both issuers have the same accounts, list them in jwt_issuer",
				"issuer", o.caller.Issuer, "tenant", o.id.Tenant, "other_tenant", other.Tenant, "key_digest", o.id.Digest())
			err = errOtherIssuer
		}
		return onced.ReserveResult{}, err
	}
}

// findUnderOtherIssuer returns the record of the operation in the tenant of another issuer, or nil. It also returns that
// issuer if jwt_issuer lists it.
func (o *operation) findUnderOtherIssuer() (*onced.Record, string, error) {
	account, use := o.cfg.Account, o.issuerUse()
	if len(account.Issuers()) <= 1 && otherSpellings[use.Issuer] == nil && account.Registry().Alone(use) {
		return nil, "", nil
	}
	ctx, cancel := context.WithTimeout(o.background(), o.g.RequestTimeout+time.Second) // A new issuer waits for a second.
	defer cancel()
	noted, tenants, err := account.Registry().Others(ctx, o.g.Internal, use)
	if err != nil {
		return nil, "", err
	}
	var candidates []string // They begin with the tenants of the listed issuers.
	for _, issuer := range slices.Concat(account.Issuers(), otherSpellings[use.Issuer], noted) {
		candidates = append(candidates, account.Under(issuer, o.caller).Tenant)
	}
	candidates = append(candidates, tenants...)
	for i, tenant := range candidates {
		if tenant == o.id.Tenant || slices.Contains(candidates[:i], tenant) {
			continue
		}
		rec, err := o.g.Internal.Get(ctx, onced.GetRequest{ID: onced.ID{Tenant: tenant, Scope: o.id.Scope, Key: o.id.Key}})
		switch {
		case onced.CodeOf(err) == onced.CodeKeyNotFound:
		case err != nil:
			return nil, "", err
		case i < len(account.Issuers()):
			return &rec, account.Issuers()[i], nil
		case o.mayRepeat(rec):
			return &rec, "", nil
		case o.g.logLimit.due(o.policy.Match, "other issuer"):
			o.log.Warn("gateway: running a different request with a short key that an account of the same name has used with another issuer; "+
				"if both issuers have the same accounts, list them in jwt_issuer",
				"issuer", o.caller.Issuer, "tenant", o.id.Tenant, "other_tenant", rec.Tenant, "key_digest", o.id.Digest())
		}
	}
	return nil, "", nil
}

// mayRepeat reports whether the operation can be a retry of one with the same key in another tenant. Two customers of a
// provider with many issuers can both have a user 1 with the key order-1.
func (o *operation) mayRepeat(rec onced.Record) bool {
	return len(o.id.Key) >= minRandomKey || rec.Fingerprint == "" || o.reservation.Matches(rec) // An import has no fingerprint.
}

func (o *operation) issuerUse() issuers.Use {
	return issuers.Use{
		ID: o.id, Issuer: o.caller.Issuer, Account: o.caller.Name, Lifetime: o.policy.AttemptTime() + o.policy.LongestRetention() + o.policy.Tombstone,
	}
}

// noteIssuer lets other issuers find the key of an observed request, once its route is protected.
func (o *operation) noteIssuer() {
	if !o.cfg.Account.FromToken() {
		return
	}
	ctx, cancel := context.WithTimeout(o.g.background, o.g.RequestTimeout)
	defer cancel()
	if _, err := o.cfg.Account.Registry().Record(ctx, o.g.Internal, o.issuerUse()); err != nil {
		o.log.Debug("gateway: the issuer of an observed request is not recorded", "error", err)
	}
}

// abandon releases the reservation and the slot, and prepares another reserve.
func (o *operation) abandon(request onced.ReserveRequest) {
	old := *o // The release can continue in the background.
	old.settle(protect.Ending{Outcome: protect.NotExecuted}, nil)
	o.leave()
	r := o.reservation
	o.reservation = &protect.Operation{
		Keeper: r.Keeper, Internal: r.Internal, Timeout: r.Timeout, Log: r.Log, LeaseEnds: r.LeaseEnds,
		EarlierFingerprints: r.EarlierFingerprints, Request: request,
	}
}

// moveTo gives an operation without a reservation the tenant that its account has under another issuer.
func (o *operation) moveTo(issuer string) {
	o.caller = o.cfg.Account.Under(issuer, o.caller)
	o.g.bodies.add(o.id.Tenant, -o.bodyBytes)
	o.g.bodies.add(o.caller.Tenant, o.bodyBytes)
	o.id.Tenant, o.reservation.Request.Tenant = o.caller.Tenant, o.caller.Tenant
}

// getAcrossIssuers is like getRecord, but also looks under the other issuers in jwt_issuer.
func (o *operation) getAcrossIssuers(wait time.Duration) (onced.Record, error) {
	own := o.id.Tenant
	rec, err := o.getRecord(wait)
	for i, issuer := range o.cfg.Account.Issuers() {
		if i > 0 && onced.CodeOf(err) == onced.CodeKeyNotFound {
			o.id.Tenant = o.cfg.Account.Under(issuer, o.caller).Tenant
			rec, err = o.getRecord(wait)
		}
	}
	if err != nil {
		o.id.Tenant = own
	}
	return rec, err
}

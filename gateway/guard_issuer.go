package gateway

import (
	"context"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/lookup"
)

// guardUnderOtherIssuers returns the refusal of a guard for the operations that the request's account has under another
// issuer in jwt_issuer, or under another spelling of its own. They are in other tenants, which the reserve has not
// looked at. The request must hold its reservation, so that of two simultaneous requests, at least one sees the other.
func (o *operation) guardUnderOtherIssuers() error {
	subject, account := o.reservation.Request.Subject, o.cfg.Account
	if !subject.IsGuarded() {
		return nil
	}
	ctx, cancel := context.WithTimeout(o.background(), o.g.RequestTimeout)
	defer cancel()
	for _, issuer := range slices.Concat(account.Issuers(), otherSpellings[o.caller.Issuer]) {
		tenant := account.Under(issuer, o.caller).Tenant
		for _, g := range slices.Compact(subject.Guards()) {
			if tenant == o.id.Tenant || g.AcrossAccounts {
				continue
			}
			others, err := o.admission().UnderGuard(ctx, g, onced.ListRequest{Tenant: tenant})
			if err != nil {
				return err
			}
			for _, rec := range others {
				if p := o.refusalFor(rec, g, g == subject.OncePer); p != nil {
					return p
				}
			}
		}
	}
	return nil
}

// refusalFor returns the problem with which a guard refuses the request because of rec, or nil.
func (o *operation) refusalFor(rec onced.Record, g onced.Guard, once bool) *onced.Problem {
	switch {
	case rec.State == onced.StateInProgress:
		return onced.GuardProblem(onced.CodeGuardInProgress, g.Label)
	case rec.State == onced.StateUnknown:
		p := onced.GuardProblem(onced.CodeGuardUnknown, g.Label)
		p.AdviseGuard(time.Since(rec.UnknownSince().Time()), lookup.TimeToSettle(o.cfg.Settings, rec, false, p))
		return p
	case once && rec.Blocks():
		return onced.GuardProblem(onced.CodeGuardDone, g.Label)
	}
	return nil
}

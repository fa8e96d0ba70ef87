package gateway

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/issuers"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
)

// With account: cookie:NAME, a new value of the cookie is a new account, in which a resubmitted form would run again. Some
// frameworks replace their session cookie with every response. Once the gateway has seen that happen, it notes which
// tenant uses each key, and all gateways refuse the key for other tenants while that record exists. They cannot replay
// it, because nothing proves that both cookies belong to the same person.
const (
	// notesTenant has the notes of all accounts. A note is an internal record whose key ends with the tenant.
	notesTenant = "onced:cookies"
	// noteSlack is how much longer a note is kept than a response, because it can be written before the attempt starts.
	noteSlack = time.Hour
	// maxNotes limits the tenants that can try one key. All but the last have released it.
	maxNotes = 100
	// minRandomKey is the length from which two customers are taken never to choose the same key. Almost every service
	// replaces its cookie at a login, which must not let short keys such as order-1 collide.
	minRandomKey = 20
)

var errOtherCookie error = &onced.Problem{Code: onced.CodeConflict, Retry: onced.RetryStop,
	Detail: "the key was first used with another value of the account's cookie, and that request may have taken effect"}

// checkOtherCookies releases the operation's reservation and returns an error if another tenant is known to use its key.
func (o *operation) checkOtherCookies() error {
	if !o.cfg.Account.FromCookie() || o.isKeyless() {
		return nil
	}
	ctx, cancel := context.WithTimeout(o.background(), o.g.RequestTimeout)
	defer cancel()
	used, err := o.usedByOtherCookie(ctx)
	if err == nil && !used && (o.g.cookieChanges.Load() || o.g.cookieRotates.Load() && len(o.id.Key) >= minRandomKey) {
		if err = o.noteCookie(ctx); err == nil {
			used, err = o.usedByOtherCookie(ctx) // Of two simultaneous requests, at least one sees the other's note.
		}
	}
	if err == nil && !used {
		return nil
	}
	o.settle(protect.Ending{Outcome: protect.NotExecuted}, nil)
	if err != nil {
		return onced.Problemf(onced.CodeUnavailable, "the key could not be checked for other cookies (%s); nothing was started", onced.CodeOf(err))
	}
	return errOtherCookie
}

// usedByOtherCookie reports whether a note leads to a record of the operation's key in another tenant.
func (o *operation) usedByOtherCookie(ctx context.Context) (bool, error) {
	id := o.noteID("")
	page, err := o.g.Internal.List(ctx, onced.ListRequest{Tenant: id.Tenant, Scope: &id.Scope, Prefix: string(id.Key), Limit: maxNotes})
	if err != nil {
		return false, err
	}
	for _, note := range page.Records {
		other := o.id
		if other.Tenant = strings.TrimPrefix(string(note.Key), string(id.Key)); other == o.id {
			continue
		}
		if _, err := o.g.Internal.Get(ctx, onced.GetRequest{ID: other}); onced.CodeOf(err) != onced.CodeKeyNotFound {
			return err == nil, err
		}
	}
	if page.NextCursor != "" && len(page.Records) < maxNotes {
		return false, context.DeadlineExceeded // The node ended the page early.
	}
	return page.NextCursor != "", nil
}

// watchCookie notes the operation's tenant if the response replaces its cookie. If that fails, it removes the cookies from
// h, so that the client keeps its account. A replay has none either.
func (o *operation) watchCookie(h http.Header) {
	if o.isKeyless() || !o.cfg.Account.ReplacesCookie(o.req.Header, h) {
		return
	}
	if !o.g.cookieChanges.Swap(true) {
		o.log.Warn("gateway: the service replaces the cookie that identifies the account, so a resubmitted form gets a conflict instead of its response; "+
			"set account to a cookie that keeps its value; see docs/forms.md", "route", o.policy.Match)
	}
	ctx, cancel := context.WithTimeout(o.background(), o.g.RequestTimeout)
	defer cancel()
	if err := o.noteCookie(ctx); err != nil {
		o.log.Error("gateway: the response loses its cookies, because a retry with the new ones could run again", "error", err)
		delete(h, "Set-Cookie")
	}
}

// watchPassedCookie notices if the response to an unprotected request replaces the account's cookie, as a login or
// another page can do between two submissions of a form.
func (g *Gateway) watchPassedCookie(cfg *activeConfig, resp *http.Response) {
	if cfg.Account.FromCookie() && !g.cookieRotates.Load() && cfg.Account.ReplacesCookie(resp.Request.Header, resp.Header) {
		if _, err := cfg.Account.Tenant(resp.Request.Header); err == nil { // otherwise, it is the first cookie
			g.cookieRotates.Store(true)
		}
	}
}

// noteCookie notes that the operation's tenant uses its key. It is safe to repeat.
func (o *operation) noteCookie(ctx context.Context) error {
	retention := min(o.policy.AttemptTime()+o.policy.LongestRetention()+o.policy.Tombstone+noteSlack, onced.MaxRetention)
	return protect.StoreInternal(ctx, o.g.Internal, o.noteID(o.id.Tenant), retention, &onced.Response{Status: http.StatusNoContent})
}

// noteID returns the ID of the note that a tenant uses the operation's key.
func (o *operation) noteID(tenant string) onced.ID {
	id := o.internalID("cookie")
	id.Tenant, id.Key = notesTenant, id.Key+onced.Key("."+tenant)
	return id
}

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

// followKeys keeps the keys at the URL in jwt_keys up to date, for a configuration that is about to replace old. old can be
// nil. A lasting failure goes to report, or to the log if that is nil.
func (g *Gateway) followKeys(old, next *activeConfig, report func(admin.FindingKind, string)) {
	if report == nil {
		report = g.logFindings()
	}
	if old != nil && old.Account.RemoteKeys() != nil && !next.Account.InheritKeys(old.Account) {
		old.Account.RemoteKeys().Stop()
		report(admin.FindingJWTKeys, "")
	}
	keys := next.Account.RemoteKeys()
	if keys == nil {
		return
	}
	keys.Follow(g.closing, func(err error) {
		text := ""
		if err != nil {
			text = fmt.Sprintf("the gateway cannot get the keys in jwt_keys (%v): tokens with keys that it does not know get 503, "+
				"and keys that the provider has removed can still work; check the URL and the provider", err)
		}
		report(admin.FindingJWTKeys, text)
	})
}

// tryNewKeys fetches the keys of a reload that changes jwt_keys to a URL. A mistyped one must not replace keys that work.
func tryNewKeys(old, next *activeConfig) error {
	keys := next.Account.RemoteKeys()
	if keys == nil || old.source.JWTKeys == next.source.JWTKeys {
		return nil
	}
	if err := keys.Find(""); err != nil {
		return fmt.Errorf("gateway: jwt_keys: %w", err)
	}
	return nil
}

// logFindings returns a function that logs the beginning of a finding. It is not safe for concurrent use.
func (g *Gateway) logFindings() func(admin.FindingKind, string) {
	was := ""
	return func(_ admin.FindingKind, text string) {
		if was == "" && text != "" {
			g.Logger.Warn(text)
		}
		was = text
	}
}

package verify

import (
	"context"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/upstream"
)

// The names of the checks that send requests.
const (
	lookupBefore  = "lookup before"
	route         = "route"
	sameLookup    = "same lookup"
	authorize     = "authorize"
	operation     = "operation"
	duplicate     = "duplicate"
	changedBody   = "changed body"
	lookupAfter   = "lookup after"
	lookupAccount = "lookup account"
	accounts      = "accounts"
	cutConnection = "cut connection"
	guardValue    = "guard value"
	sameGuard     = "same guard"
	secondKey     = "second key"
	refusedKey    = "refused key"
	orderBefore   = "order before"
	orderAfter    = "order after"
	proxy         = "proxy"
)

// Observer follows a test.
type Observer struct {
	Checked func(Check)                                     // receives each result
	Waiting func(name string, elapsed, limit time.Duration) // is called repeatedly while a check waits
}

// run is the state of a test.
type run struct {
	*Plan
	Observer
	client  *upstream.Client // for the gateway; it never repeats a request, follows a redirect, or uses a proxy
	results map[string]Check
	current string // the name of the running check

	response      reply           // to the first operation
	found         *onced.Response // by the lookup for that operation
	otherResponse reply           // to the second account's operation
	otherBefore   answer          // to the second account's lookup before its operation
	proxied       bool            // a proxy seems to be behind the gateway
}

// step is a check and what it builds on.
type step struct {
	name   string
	needs  []string         // checks that must have passed, if the route has them
	lookup bool             // it needs a lookup, by key or of the order
	other  bool             // it needs a second account
	guard  func(*Plan) bool // if it is set, the check exists only for the routes for which it is true
	check  func(*run, context.Context) Check
}

// steps lists the checks in their order. The operation that is sent directly needs lookupAfter or orderAfter, which
// prove that the service is the one behind the gateway, unless the lookup is a full URL.
var steps = []step{
	{name: lookupBefore, lookup: true, guard: (*Plan).expectsProbe, check: (*run).checkLookupBefore},
	{name: orderBefore, guard: (*Plan).pays, check: (*run).checkOrderBefore},
	{name: route, check: (*run).checkProtected},
	{name: sameLookup, needs: []string{route}, lookup: true, check: (*run).checkSameLookup},
	{name: authorize, needs: []string{route}, guard: (*Plan).authorizes, check: (*run).checkAuthorize},
	{name: operation, needs: []string{route}, check: (*run).checkOperation},
	{name: orderAfter, needs: []string{operation, orderBefore}, guard: (*Plan).pays, check: (*run).checkOrderAfter},
	{name: duplicate, needs: []string{operation}, check: (*run).checkDuplicate},
	{name: changedBody, needs: []string{operation, duplicate}, check: (*run).checkChangedBody},
	{name: lookupAfter, needs: []string{operation, lookupBefore}, lookup: true, guard: (*Plan).expectsProbe, check: (*run).checkLookupAfter},
	{name: accounts, needs: []string{operation}, other: true, check: (*run).checkAccounts},
	{name: lookupAccount, needs: []string{lookupAfter, accounts}, lookup: true, other: true, guard: (*Plan).expectsProbe, check: (*run).checkLookupAccount},
	{name: guardValue, guard: (*Plan).isGuarded, check: (*run).checkGuardValue},
	{name: sameGuard, needs: []string{route}, guard: (*Plan).isGuarded, check: (*run).checkSameGuard},
	{name: secondKey, needs: []string{sameGuard, operation, duplicate, orderAfter}, guard: (*Plan).isGuarded, check: (*run).checkSecondKey},
	{name: refusedKey, needs: []string{secondKey}, guard: (*Plan).refusesSecondKey, check: (*run).checkRefusedKey},
	{name: proxy, needs: []string{operation}, check: (*run).checkProxy},
	{name: cutConnection, needs: []string{lookupAfter, orderAfter}, lookup: true, check: (*run).checkCut},
}

// expectsProbe reports whether the route has a lookup by key, or lacks one. With pays, it needs none.
func (p *Plan) expectsProbe() bool { return p.policy.CanProbe() || !p.pays() }

// Run sends the requests and reports the checks. It returns early if ctx ends.
func (p *Plan) Run(ctx context.Context, o Observer) {
	for _, c := range p.checkGateway() {
		o.Checked(c)
	}
	if p.unprotected == nil {
		o.Checked(combine(p.routeFindings(p.policy), "the route has a lookup").named("options"))
	}
	r := &run{Plan: p, Observer: o, client: upstream.NewClient(nil), results: map[string]Check{}}
	r.client.SetRoots(p.Roots)
	for _, s := range steps {
		if s.other && len(p.OtherHeader) == 0 && p.Settings.Account.Single() {
			continue // There are no accounts to separate.
		}
		if s.guard != nil && (p.unprotected != nil && !s.lookup || !s.guard(p)) {
			continue
		}
		r.current = s.name
		c := r.take(ctx, s).named(s.name)
		if ctx.Err() != nil {
			return
		}
		r.results[s.name] = c
		o.Checked(c)
	}
}

// take runs a step, or says why it cannot.
func (r *run) take(ctx context.Context, s step) Check {
	switch {
	case r.unprotected != nil && s.name == route:
		return *r.unprotected
	case r.unprotected != nil:
		return result(Skipped, "the request is not protected")
	case s.lookup && !r.policy.CanProbe() && !r.pays():
		return result(Skipped, "the route has no lookup")
	case s.other && r.other == nil:
		return result(Skipped, "there is no second account").fix("add --other-account '%s: …'", r.Settings.Account.Header)
	}
	if s.name == accounts && r.paysAgain(r.other, r.first) || s.name == cutConnection && r.cutPaysAgain() {
		return r.needsOrder()
	}
	for _, name := range s.needs {
		if c, ok := r.results[name]; ok && !c.passed() {
			return result(Skipped, "the check %q did not pass", name)
		}
	}
	return s.check(r, ctx)
}

package routes

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/textproto"
	"reflect"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/contract"
	"github.com/onced/onced/gateway/internal/authorize"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/routelist"
)

const (
	keyRequired = "required"
	keyOptional = "optional"
	keyOff      = "off"

	defaultTimeout    = 30 * time.Second
	defaultPageWait   = 10 * time.Second
	defaultDelay      = 30 * time.Second // of the breaker
	maxTimeout        = 24 * time.Hour
	defaultBody       = 1 << 20
	maxRequest        = 1 << 30
	maxResponse       = 8 << 20 // a response is a single log entry, which delays the cluster's heartbeats
	defaultConcurrent = 1024
	maxConcurrent     = 1 << 20
)

// neverReplayed contains end-to-end headers that are specific to one response or one client. They are
// replayed only if keep_headers names them.
var neverReplayed = map[string]bool{"Set-Cookie": true, "Www-Authenticate": true, "Date": true}

// Policy is a valid Route with its defaults.
type Policy struct {
	Match            string // as written
	Service          string // identifies the service, see Settings.PolicyForLookup; "" if its outcomes never stay unknown
	Contract         *contract.Contract
	Lease            time.Duration
	Timeout          time.Duration
	ProbeAfter       time.Duration // how long the upstream may work on a request after Timeout
	Listens          time.Duration // how long the gateway waits for a late response after Timeout
	Retention        time.Duration
	Tombstone        time.Duration
	Wait             time.Duration
	PageWait         time.Duration // Wait for a browser that shows the response; after a double click, it shows only the second one
	BreakerWait      time.Duration // Wait for a request that the breaker delays
	OnLapse          onced.OnLapse
	Digester         *fingerprint.Digester
	MaxRequest       int64
	MaxResponse      int64
	MaxConcurrent    int64
	SharesSlots      bool // MaxConcurrent is the default, which an account without a running request may exceed
	IgnoresBody      bool // the fingerprint does not include the body, or only some of its fields
	HasBreaker       bool
	ReuseConnections bool
	OmitsResponse    bool // only the status of a response is stored
	Observes         bool // mode: observe or emergency
	ChecksOrder      bool // mode: emergency with pays, so only the order's lookup can refuse a request
	ProbeByAccount   bool // the lookup tells accounts apart

	Authorize authorize.Endpoint // must accept the caller, unless it is zero

	// Implied is the policy for a PUT or DELETE that has a key header. It is nil if the route names a method.
	Implied *Policy

	keyRules
	comparison
	subjectRules

	pattern           pattern
	identity          []routelist.RouteSetting // see setIdentity
	exceptions        []*Policy                // later routes that take precedence, see yieldTo
	services          []string                 // whose operations the gateway looks up, see Settings.servicesOf
	account           Account
	key               string
	isImplied         bool   // it is the Implied of another policy
	scopeRoute        bool   // scope: route
	probe             string // path and query of the lookup; "" unless on_unknown is lookup
	store, release    statusSet
	neverStored       statusSet // by the contract
	keepHeaders       map[string]bool
	retentionByStatus map[int]time.Duration // by code or class, like a statusSet
}

// Protected reports whether the route protects requests. It returns false for a nil Policy.
func (p *Policy) Protected() bool { return p != nil && p.key != keyOff }

// AttemptTime returns the time after which the gateway disconnects from the upstream.
func (p *Policy) AttemptTime() time.Duration { return p.Timeout + p.Listens }

// prepareForOutages sets how the route avoids unknown outcomes that would block its keys. The account must be set.
func (p *Policy) prepareForOutages(breaker *bool) {
	blocksKeys := p.Enforces() && p.OnLapse == onced.Hold
	p.HasBreaker = blocksKeys && !p.account.Single() // There, one caller could stop everyone.
	if breaker != nil {
		p.HasBreaker = *breaker
	}
	if blocksKeys && !p.CanProbe() && !p.HasPays() { // Listening would only delay a lookup.
		p.Listens = min(p.ProbeAfter, maxTimeout-p.Timeout)
	}
}

// Replays reports whether a replay includes an end-to-end header.
func (p *Policy) Replays(header string) bool { return !neverReplayed[header] || p.keepHeaders[header] }

// RetentionFor returns the retention of a response with this status, or 0 if the record's retention applies.
func (p *Policy) RetentionFor(status int) time.Duration {
	if d, ok := p.retentionByStatus[status]; ok {
		return d
	}
	return p.retentionByStatus[status/100]
}

// compileRoute validates a route and applies the defaults.
func compileRoute(r Route, secret []byte) (*Policy, error) {
	ct, err := contract.Named(r.Contract)
	if err != nil {
		return nil, optionErr("contract", err)
	}
	p := &Policy{Match: r.Match, Contract: ct, ReuseConnections: r.ReuseConnections, OmitsResponse: r.OmitResponse}
	var c checker
	p.pattern, err = parsePattern(r.Match)
	if p.pattern.isGet() && r.Pays == nil {
		err = checkMethod(http.MethodGet)
	}
	c.check("match", err)
	p.key, err = oneOf(r.Key, keyRequired, keyOptional, keyOff)
	c.check("key", err)
	mode, err := oneOf(r.Mode, "protect", "observe", "emergency")
	c.check("mode", err)
	p.Observes = mode != "protect"
	p.ChecksOrder = mode == "emergency" && r.Pays != nil
	p.ProbeByAccount = r.ProbeByAccount
	c.check("key_pattern", p.setKeyPattern(r.KeyPattern))
	c.check("key_from", p.setKeySources(r.KeyFrom))
	scope, err := oneOf(cmp.Or(r.Scope, ct.Scope), "account", "route")
	c.check("scope", err)
	p.scopeRoute = scope == "route"
	p.Lease = c.duration("lease", r.Lease, onced.DefaultLease, onced.MinLease, onced.MaxLease)
	p.Timeout = c.duration("timeout", r.Timeout, defaultTimeout, time.Millisecond, maxTimeout)
	p.ProbeAfter = c.duration("lookup_after", r.ProbeAfter, p.Timeout, 0, maxTimeout)
	p.Retention = c.duration("retention", r.Retention, ct.Retention, onced.MinRetention, onced.MaxRetention)
	tombstone := ct.Tombstone
	if r.OncePer != nil { // The guard must be remembered, and would refuse a late retry in any case.
		tombstone = 0
	}
	p.Tombstone = c.duration("tombstone", r.Tombstone, tombstone, 0, onced.MaxTombstone)
	p.Wait = c.duration("wait", r.Wait, 0, 0, onced.MaxWait)
	p.PageWait = c.duration("wait", r.Wait, defaultPageWait, 0, onced.MaxWait)
	p.BreakerWait = c.duration("wait", r.Wait, defaultDelay, 0, onced.MaxWait)
	onUnknown, err := oneOf(r.onUnknown(ct.OnUnknown), "hold", "retry", policyLookup)
	c.check("on_unknown", err)
	if onUnknown == "retry" {
		p.OnLapse = onced.Retry
	}
	c.check("lookup", p.setProbe(r.Probe, onUnknown == policyLookup))
	p.store, err = parseStatuses(r.Store, ct.Store)
	c.check("store", err)
	p.release, err = parseStatuses(r.Release, ct.DefaultRelease(r.Store))
	c.check("release", cmp.Or(err, p.checkRelease()))
	p.neverStored, _ = parseStatuses(ct.NeverStored, nil)
	c.check("fingerprint", p.setFingerprint(r.Fingerprint, secret))
	c.check("keep_headers", p.setKeepHeaders(r.KeepHeaders))
	p.MaxRequest = c.size("max_request", r.MaxRequest, defaultBody, maxRequest)
	p.MaxResponse = c.size("max_response", r.MaxResponse, defaultBody, maxResponse)
	concurrent := int64(defaultConcurrent)
	if p.key == keyOff {
		concurrent = maxConcurrent // event streams and upgraded connections last long
	}
	p.MaxConcurrent, err = r.MaxConcurrent.parse(concurrent, maxConcurrent)
	c.check("max_concurrent", err)
	p.SharesSlots = r.MaxConcurrent == ""
	if c.err != nil {
		return nil, c.err
	}
	p.setIdentity(r.Fingerprint)
	if p.key == keyOff {
		return p, cmp.Or(p.checkContract(&r), checkUnprotected(r))
	}
	if err := p.setSubject(&r); err != nil {
		return nil, err
	}
	if err := p.setRetentionByStatus(r.RetentionByStatus); err != nil {
		return nil, optionErr("retention_by_status", err)
	}
	return p, p.checkContract(&r)
}

func (p *Policy) setKeepHeaders(names []string) error {
	p.keepHeaders = map[string]bool{}
	for i, name := range names {
		canonical := textproto.CanonicalMIMEHeaderKey(name)
		if !neverReplayed[canonical] {
			return elementErr(i, fmt.Errorf("invalid value %q: expected Set-Cookie, WWW-Authenticate, or Date; other end-to-end headers are always replayed", name))
		}
		p.keepHeaders[canonical] = true
	}
	if p.OmitsResponse && len(names) > 0 {
		return errors.New("the option has no effect with omit_response, which stores no headers: remove one of them")
	}
	return nil
}

func (p *Policy) setRetentionByStatus(retentions map[string]Duration) error {
	p.retentionByStatus = map[int]time.Duration{}
	for _, text := range slices.Sorted(maps.Keys(retentions)) {
		status, err := parseStatus(text)
		if err != nil {
			return elementErr(text, err)
		}
		d, err := retentions[text].parse(0, onced.MinRetention, onced.MaxRetention)
		if err != nil {
			return optionErr(text, err)
		}
		if !p.storesAny(status) {
			return elementErr(text, fmt.Errorf("the route never stores %s, so its retention has no effect", text))
		}
		p.retentionByStatus[status] = d
	}
	return nil
}

// storesAny reports whether the route completes the record for a code, or for any code of a class.
func (p *Policy) storesAny(status int) bool {
	for code := 200; code <= 599; code++ {
		if outcome, _ := p.statusOutcome(code); outcome == protect.Executed && (code == status || code/100 == status) {
			return true
		}
	}
	return false
}

// checkUnprotected returns an error if an option has no effect because of key: off. Such an option suggests
// that the route was meant to protect requests.
func checkUnprotected(r Route) error {
	if r.Probe != "" { // It can have implied on_unknown, which the file then lacks.
		r.OnUnknown = ""
	}
	v := reflect.ValueOf(r)
	for i := range v.NumField() {
		switch name := optionName(v.Type().Field(i)); name {
		case "match", "key", "max_concurrent":
		default:
			if !v.Field(i).IsZero() {
				return optionErr(name, errors.New("the option has no effect with key: off, which protects nothing: remove it, or use key: required"))
			}
		}
	}
	return nil
}

// checkContract returns an error if the route violates its contract.
func (p *Policy) checkContract(r *Route) error {
	var c checker
	ct := p.Contract
	broken := func(option, format string, args ...any) {
		c.check(option, fmt.Errorf("contract %s %s: change the option or the contract", ct.Name, fmt.Sprintf(format, args...)))
	}
	if ct.KeyRequired && p.key != keyRequired {
		broken("key", "requires a key, but the route has key: %s", p.key)
	}
	if ct.Scope != "" && r.Scope != "" && r.Scope != ct.Scope {
		broken("scope", "requires scope: %s, not %s", ct.Scope, r.Scope)
	}
	if p.Retention < ct.MinRetention {
		broken("retention", "stores responses for at least %s, not %s", ct.MinRetention, p.Retention)
	}
	for _, text := range slices.Sorted(maps.Keys(r.RetentionByStatus)) {
		if status, _ := parseStatus(text); p.retentionByStatus[status] < ct.MinRetention {
			broken("retention_by_status", "stores responses for at least %s, not %s", ct.MinRetention, p.retentionByStatus[status])
		}
	}
	if ct.OnUnknownFixed && r.OnUnknown != "" && r.OnUnknown != ct.OnUnknown {
		broken("on_unknown", "requires on_unknown: %s, not %s", ct.OnUnknown, r.onUnknown(""))
	}
	if cmp.Or(r.OnUnknown, ct.OnUnknown) == "" && p.key != keyOff {
		c.check("on_unknown", fmt.Errorf("contract %s requires this option, because your service may have processed an event before it failed; "+
			"choose what the next delivery does: lookup asks your service, so the event runs once; "+
			"retry runs it again, so it can run twice; hold refuses it until you settle the key, so the sender may give up first", ct.Name))
	}
	if p.OmitsResponse && len(ct.AlwaysStored) > 0 && !ct.Acknowledges { // A sender of events reads only the status.
		broken("omit_response", "always replays successful responses")
	}
	always, _ := parseStatuses(ct.AlwaysStored, nil)
	for status := 200; status <= 599; status++ {
		switch _, stored := p.statusOutcome(status); {
		case stored && p.neverStored.has(status):
			broken("store", "never stores responses with status %d", status)
		case !stored && always.has(status) && !protect.IsRedirect(status):
			broken("store", "always stores responses with status %d", status)
		}
	}
	return c.err
}

package gateway

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/reports"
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

// detector finds clients that create a new key for each retry: they send the same payload with different
// keys within a short time (docs/gateway.md#clients-that-change-keys). It only reports them, because two identical operations can be
// intentional.
//
// Its memory is limited. If a tenant has too many requests, the detector forgets only that tenant's
// requests. It can therefore report too few retries, but not too many.
type detector struct {
	mu      sync.Mutex
	tenants map[string]*tenantRequests
	total   int // requests of all tenants
}

// tenantRequests are the recent requests of a tenant.
type tenantRequests struct {
	byFingerprint map[string]keyUse
	logged        time.Time // when a retry with a new key was last logged
}

// keyUse is the latest use of a key for a fingerprint.
type keyUse struct {
	keyDigest string
	time      time.Time
}

const (
	maxDetectorRequests = 64 << 10
	maxTenantRequests   = maxDetectorRequests / 2
	detectorLogInterval = time.Minute // for each tenant
)

// check remembers a request. If the same payload was sent with another key within the window, it returns the
// digest of that key, and whether to log the request.
func (d *detector) check(id onced.ID, fingerprint string, window time.Duration) (earlierKeyDigest string, log bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.total >= maxDetectorRequests || d.tenants == nil {
		d.tenants, d.total = map[string]*tenantRequests{}, 0
	}
	t := d.tenants[id.Tenant]
	if t == nil {
		t = &tenantRequests{byFingerprint: map[string]keyUse{}}
		d.tenants[id.Tenant] = t
	}
	if len(t.byFingerprint) >= maxTenantRequests {
		d.total -= len(t.byFingerprint)
		clear(t.byFingerprint)
	}
	now := time.Now()
	earlier, ok := t.byFingerprint[fingerprint]
	if !ok {
		d.total++
	}
	t.byFingerprint[fingerprint] = keyUse{keyDigest: id.Digest(), time: now}
	if !ok || earlier.keyDigest == id.Digest() || now.Sub(earlier.time) >= window {
		return "", false
	}
	if log = now.Sub(t.logged) >= detectorLogInterval; log {
		t.logged = now
	}
	return earlier.keyDigest, log
}

// detectRetry reports a request that is probably a retry with a new key. It ignores requests without a body,
// and those whose fingerprint includes nothing of it or only some fields, because two orders can have the same amount.
// A request that has passed once_per follows a decline, or is for another order.
func (o *operation) detectRetry() {
	if o.cfg.DetectWindow == 0 || len(o.body) == 0 || o.policy.IgnoresBody || o.policy.HasOncePer() || o.policy.HasPays() {
		return
	}
	earlier, log := o.g.detector.check(o.id, o.fingerprint, o.cfg.DetectWindow)
	if earlier != "" {
		o.g.Meter.SuspectedRetry(o.id.Tenant)
	}
	if log {
		o.log.Warn("gateway: the same payload was sent with another key; the client may create a new key for each retry",
			"route", o.policy.Match, "earlier_key_digest", earlier)
	}
}

// noteUnmatched counts a request that matches no route, if its client expects protection. It logs the first one of each
// kind.
func (g *Gateway) noteUnmatched(r *http.Request, cfg *activeConfig) {
	if routes.NeverProtected(strings.ToUpper(r.Method)) || !cfg.HasKey(r.Header) {
		return
	}
	request, first := g.counts.paths.Name(r.Method, r.URL.EscapedPath())
	g.counts.add(reports.Report{Unmatched: []reports.UnmatchedCount{{Request: request, Count: 1}}})
	if first {
		g.Logger.Warn("gateway: a request has an Idempotency-Key, but matches no route, so its retries run again; add a route, with key: off if that is intended",
			"request", request)
	}
}

// counts contains a gateway's observed and unmatched requests. The zero value is ready to use.
type counts struct {
	reports.Store
	paths reports.RequestNames
}

func (c *counts) observed(route string, result reports.ObservedResult) {
	c.add(reports.Report{Observed: []reports.ObservedCount{{Route: reports.ShortenName(route), Result: result, Count: 1}}})
}

func (c *counts) add(r reports.Report) { _ = c.Report(context.Background(), r) } // It cannot fail.

// RecentCounts returns the observed and the unmatched requests of the last 24 hours, and the routes that observe now.
func (g *Gateway) RecentCounts() reports.Reported { return g.withObserving(g.counts.Recent()) }

// TotalCounts is like RecentCounts, but for counters: a count does not fall until its route or request disappears.
func (g *Gateway) TotalCounts() reports.Reported { return g.withObserving(g.counts.Totals()) }

// withObserving sets the routes that observe, and gives them a count for each result.
func (g *Gateway) withObserving(r reports.Reported) reports.Reported {
	r.Observing = nil
	for _, route := range g.config.Load().ObservingRoutes() {
		r.Observing = append(r.Observing, reports.ShortenName(route))
		for _, result := range reports.ObservedResults {
			r.Observed = append(r.Observed, reports.ObservedCount{Route: reports.ShortenName(route), Result: result})
		}
	}
	return reports.Sum(r)
}

// OnlyObserves reports whether a route observes and none protects, so that the gateway works without its cluster.
func (g *Gateway) OnlyObserves() bool { return g.config.Load().OnlyObserves() }

// noteInnerRefusal logs a response with which a middleware in the service refuses a key or a guard that is in use. If that is
// the gateway's own, no request can ever pass, and neither side can see why.
func (o *operation) noteInnerRefusal(resp *http.Response) {
	if resp.StatusCode != http.StatusConflict {
		return
	}
	outcome, reported := protect.ReportedOutcome(resp.Header)
	isRefusal := reported && (outcome == protect.Unknown || outcome == protect.NotExecuted && o.policy.IsGuarded())
	if isRefusal && o.g.logLimit.due(o.policy.Match, "inner refusal") {
		o.log.Warn("gateway: the upstream refused a request as onced's middleware does; if it refuses all, give the middleware its own scope, and keep the guard in only one of the two",
			"route", o.policy.Match)
	}
}

// logPause is the time between two messages about the same trouble of a route, which can affect all its requests.
const logPause = 30 * time.Second

// logLimit limits those messages.
type logLimit struct {
	mu   sync.Mutex
	last map[[2]string]time.Time // by route and trouble
}

// due reports whether to log a message now.
func (l *logLimit) due(route, trouble string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := [2]string{route, trouble}
	if time.Since(l.last[key]) < logPause {
		return false
	}
	if l.last == nil {
		l.last = map[[2]string]time.Time{}
	}
	l.last[key] = time.Now()
	return true
}

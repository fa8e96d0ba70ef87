package gateway

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net/http"
	"regexp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/usertext"
)

// claims tells the cluster how the gateway's routes identify requests, and learns which of them it allows (spec §3.11).
// The state machine decides about each reserve, so nothing here has to be up to date for safety, except as in
// untilJudged.
type claims struct {
	turn    chan struct{}                       // has an element during a round or a reload
	wake    chan struct{}                       // has an element if a round is due
	refused atomic.Pointer[map[string]bool]     // the digests of the routes that the last round did not allow
	list    atomic.Pointer[routelist.RouteList] // of the last round that has succeeded
	rounds  atomic.Int64                        // that have begun
	judged  atomic.Bool                         // a round has succeeded

	// turn protects the other fields.
	denied     []routelist.RouteClaim // the claims behind refused
	lastErr    error                  // of the last round
	logged     map[string]bool        // the messages of the last round
	waiting    *waitingReload         // nil unless the last reload was refused
	secretRead bool                   // keysHaveNoSecret has looked at the records
	reading    routes.SecretSearch

	admitted  map[string]bool // the digests that the cluster has allowed since the gateway started
	lowRounds int             // the rounds in a row that have failed with errLowLevel
}

// Pauses between two rounds.
const (
	claimPause       = 5 * time.Second // less than routelist.ClaimInterval
	urgentClaimPause = time.Second     // while something waits for an operator or for the cluster
)

// quietRounds is how many rounds can fail with errLowLevel before it is logged. A new cluster rises after a moment.
const quietRounds = 3

var errLowLevel = onced.Problemf(onced.CodeUnavailable,
	"the cluster's feature level is too low; start all its nodes, and upgrade them to 1.3.0 or later")

// checkLevel refuses the list of a cluster that cannot judge every kind of route. Orders came last, at level 9.
// A cluster from that level on serves a gateway safely.
func checkLevel(l *routelist.RouteList) error {
	if !l.Orders {
		return errLowLevel
	}
	return nil
}

// claimedRoute is a protected route as the cluster sees it.
type claimedRoute struct {
	routelist.Route
	digest string
	policy *routes.Policy
}

// serviceOf returns the name under which the cluster remembers the routes of a configuration.
func (g *Gateway) serviceOf(cfg *activeConfig) string {
	if g.InNode {
		return cmp.Or(cfg.Service, routelist.NodesService)
	}
	return cfg.Service
}

// describeRoutes sets the claimed routes of a configuration.
func (g *Gateway) describeRoutes(cfg *activeConfig) {
	cfg.digests, cfg.used = map[*routes.Policy]string{}, map[string]bool{}
	for _, p := range cfg.Policies {
		if p.Protected() && p.ReplacedBy() == nil {
			r := cfg.Describe(p, g.serviceOf(cfg))
			digest := r.Digest()
			cfg.claimed = append(cfg.claimed, claimedRoute{r, digest, p})
			cfg.digests[p], cfg.used[digest] = digest, true
			if p.Implied != nil {
				cfg.digests[p.Implied] = digest
			}
		}
	}
}

// claimOf returns the claim for a route of cfg. It replaces the overlapping routes of the same service in the list, and
// those of old, which is the gateway's configuration before a reload.
func (g *Gateway) claimOf(r claimedRoute, purpose routelist.ClaimPurpose, cfg, old *activeConfig, l *routelist.RouteList) routelist.RouteClaim {
	c := routelist.RouteClaim{Route: r.Route, Purpose: purpose}
	state := l.Find(r.digest)
	active := state != nil && state.Status == routelist.RouteActive
	if active && purpose == routelist.ClaimUse {
		return c // It has already replaced them.
	}
	for i := range l.Routes {
		s := &l.Routes[i]
		own := r.Service != "" && s.Service == r.Service || g.InNode && s.Service == routelist.NodesService || old.used[s.ID]
		superseded := !cfg.used[s.ID] || slices.Equal(s.Settings, r.Settings) || r.OnlyAddsGuards(&s.Route)
		matters := s.Status == routelist.RouteActive || s.Status == routelist.RouteRetired && s.LiveUntil > l.Now
		if !own || !superseded || !matters || s.ID == r.digest {
			continue
		}
		// Without a reload, s can also belong to gateways that have other routes. They keep it unless an order is at stake.
		takesOver := r.policy.Overlaps(s.Match) || !active && (old.used[s.ID] || s.GuardedUntil > l.Now) && cfg.movesGuard(r, &s.Route)
		if takesOver && (cfg.used[s.ID] || !cfg.keepsGuardsElsewhere(r, &s.Route)) {
			c.Replaces = append(c.Replaces, s.ID)
		}
	}
	return c
}

// takeTurn waits until no round or reload is running. It returns the function that ends the turn.
func (c *claims) takeTurn(ctx context.Context) (end func(), err error) {
	select {
	case c.turn <- struct{}{}:
		return func() { <-c.turn }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// keepClaiming repeats the claims until the gateway shuts down.
func (g *Gateway) keepClaiming() {
	for {
		end, err := g.claims.takeTurn(g.closing)
		if err != nil {
			return
		}
		pause := claimPause
		if g.claimRound(g.closing) != nil || g.claims.waiting != nil || len(*g.claims.refused.Load()) > 0 {
			pause = urgentClaimPause
		}
		end()
		select {
		case <-g.closing.Done():
			return
		case <-g.claims.wake:
		case <-time.After(pause):
		}
	}
}

// claimNow waits for a round that begins after the call, and returns its error.
func (g *Gateway) claimNow(ctx context.Context) error {
	before := g.claims.rounds.Load()
	end, err := g.claims.takeTurn(ctx)
	if err != nil {
		return err
	}
	defer end()
	if g.claims.rounds.Load() != before {
		return g.claims.lastErr
	}
	return g.claimRound(ctx)
}

// claimRound claims all routes once. The caller has the turn.
func (g *Gateway) claimRound(ctx context.Context) (err error) {
	c := &g.claims
	c.rounds.Add(1)
	ctx, cancel := context.WithTimeout(ctx, g.RequestTimeout)
	defer cancel()
	defer func() {
		c.lastErr = err
		if errors.Is(err, errLowLevel) {
			c.lowRounds++
		} else {
			c.lowRounds = 0
		}
		isRefused := err != nil && onced.CodeOf(err) != onced.CodeUnavailable
		if isRefused || c.lowRounds > quietRounds {
			g.logOnce([]string{"gateway: the cluster does not accept the routes of this gateway: " + onced.AsProblem(err).Detail}, nil)
		}
	}()
	if len(g.config.Load().claimed) == 0 && c.waiting == nil {
		return nil
	}
	list, err := g.Routes.ListRoutes(ctx)
	if err == nil {
		err = g.chooseSecret(ctx, &list)
	}
	if err == nil {
		err = checkLevel(&list)
	}
	if err != nil {
		return err
	}
	g.continueReload(ctx, &list)
	cfg := g.config.Load()
	var all []routelist.RouteClaim
	for _, r := range cfg.claimed {
		all = append(all, g.claimOf(r, c.purposeOf(r), cfg, cfg, &list))
	}
	if list, err = g.claim(ctx, list, all); err != nil {
		return err
	}
	c.list.Store(&list)
	var warnings []string
	for _, text := range routelist.SharedNames(&list, func(digest string) bool { return cfg.used[digest] }) {
		warnings = append(warnings, "gateway: "+text+"; "+routelist.SharedNameCure)
	}
	was := c.denied
	g.judge(&list, all, warnings)
	g.notify(ctx, slices.DeleteFunc(was, func(old routelist.RouteClaim) bool { return cfg.used[old.Digest()] }), routelist.ClaimWithdraw)
	return nil
}

// claim sends claims, and returns the list afterward.
func (g *Gateway) claim(ctx context.Context, list routelist.RouteList, all []routelist.RouteClaim) (_ routelist.RouteList, err error) {
	for part := range slices.Chunk(all, routelist.MaxClaims) {
		if err == nil {
			list, err = g.Routes.ClaimRoutes(ctx, part)
		}
	}
	return list, err
}

// judge notes and logs what the cluster thinks of the routes in use.
func (g *Gateway) judge(l *routelist.RouteList, all []routelist.RouteClaim, warnings []string) {
	refused := map[string]bool{}
	g.claims.denied = nil
	var errs []string
	unguarded := l.Unguarded()
	for _, c := range all {
		switch s := l.Find(c.Digest()); {
		case !l.Allows(c):
			refused[c.Digest()], g.claims.denied = true, append(g.claims.denied, c)
			errs = append(errs, "gateway: "+l.ExplainRefusal(c))
			continue
		case slices.Contains(unguarded, s):
			errs = append(errs, "gateway: this gateway lacks a guard: "+l.ExplainUnguarded(s))
		case s != nil && len(l.MayHide(s)) > 0:
			warnings = append(warnings, "gateway: "+l.ExplainDoubt(s))
		}
		g.claims.admit(c)
	}
	if was := g.claims.refused.Swap(&refused); len(*was) > 0 && len(refused) == 0 {
		g.Logger.Info("gateway: the cluster allows all routes now")
	}
	g.claims.judged.Store(true)
	g.logOnce(errs, warnings)
}

// logOnce logs the messages that the previous round did not have.
func (g *Gateway) logOnce(errs, warnings []string) {
	logged := map[string]bool{}
	for i, text := range slices.Concat(errs, warnings) {
		switch logged[text] = true; {
		case g.claims.logged[text]:
		case i < len(errs):
			g.Logger.Error(text)
		default:
			g.Logger.Warn(text)
		}
	}
	g.claims.logged = logged
}

// claimingKeeper claims a route when the cluster refuses its reserve, because the cluster may not know the route yet.
type claimingKeeper struct {
	onced.Keeper
	g *Gateway
}

// Reserve implements onced.Keeper. It never returns route_changed, which is no concern of the gateway's clients.
func (k claimingKeeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	for claimed := false; !(*k.g.claims.refused.Load())[r.RouteDigest]; claimed = true {
		result, err := k.Keeper.Reserve(ctx, k.g.claims.untilJudged(r))
		if onced.CodeOf(err) != onced.CodeRouteChanged {
			return result, err
		}
		if claimed {
			break
		}
		if k.g.claimNow(ctx) != nil {
			return onced.ReserveResult{}, onced.Problemf(onced.CodeUnavailable, "the cluster has not allowed the settings of this route yet; nothing was started")
		}
	}
	return onced.ReserveResult{}, protect.ErrRouteRefused
}

// This part has the parts of the claims that only routes with guards need (spec §3.11).

// purposeOf returns why the gateway claims a route that it runs with. The caller has the turn.
func (c *claims) purposeOf(r claimedRoute) routelist.ClaimPurpose {
	if !c.admitted[r.digest] {
		return routelist.ClaimStart
	}
	return routelist.ClaimUse
}

// admit notes that the cluster has allowed the claims. The caller has the turn.
func (c *claims) admit(all ...routelist.RouteClaim) {
	if c.admitted == nil {
		c.admitted = map[string]bool{}
	}
	for _, claim := range all {
		c.admitted[claim.Digest()] = true
	}
}

// untilJudged returns r with a digest that no route has, until the cluster has judged the routes. The state machine grants the
// reserves of settings without a guard while other gateways still use them, and cannot see that this one has only just
// started. Replays still work, even without a majority.
func (c *claims) untilJudged(r onced.ReserveRequest) onced.ReserveRequest {
	if r.RouteDigest != "" && !c.judged.Load() {
		r.RouteDigest = "unclaimed"
	}
	return r
}

// keepsGuardsElsewhere reports whether another route of cfg than r succeeds the guarded route s.
func (cfg *activeConfig) keepsGuardsElsewhere(r claimedRoute, s *routelist.Route) bool {
	return s.IsGuarded() && r.Name != s.Name && slices.ContainsFunc(cfg.claimed, func(o claimedRoute) bool {
		return o.digest != r.digest && (o.Name == s.Name || !o.DropsGuard(s) || !r.policy.Overlaps(s.Match) && o.paysLike(s))
	})
}

// movesGuard reports whether r, which is new, may be the guarded route s at another path. That changes the default name of
// its guard.
func (cfg *activeConfig) movesGuard(r claimedRoute, s *routelist.Route) bool {
	if r.paysLike(s) && len(r.Changes(s)) > 0 { // The orders do not depend on the path. With equal settings, r inherits the keys.
		return false
	}
	return r.IsGuarded() && s.IsGuarded() && !slices.ContainsFunc(cfg.claimed, func(o claimedRoute) bool { return o.policy.Overlaps(s.Match) })
}

var pathSegment = regexp.MustCompile(`path segment \d+`)

// paysLike reports whether s has pays, and r has all its guards, wherever their values are in the path.
func (r claimedRoute) paysLike(s *routelist.Route) bool {
	return s.Setting(routelist.SettingPays) != "" && !slices.ContainsFunc(s.Settings, func(old routelist.RouteSetting) bool {
		return routelist.IsGuardSetting(old.Name) && pathSegment.ReplaceAllString(old.Value, "") != pathSegment.ReplaceAllString(r.Setting(old.Name), "")
	})
}

// refusedRoutes are the routes for which the cluster has refused a reload.
type refusedRoutes struct {
	settings *routes.Settings
	matches  []string
}

// wouldGuard reports whether one of the routes has a guard for a request. If that route has moved, the old settings do not
// protect the request at all, so it must not pass. refused can be nil.
func (refused *refusedRoutes) wouldGuard(r *http.Request) bool {
	if refused == nil {
		return false
	}
	m, _ := refused.settings.Match(r) // An ambiguous request still has the route of its plain reading.
	return m.Policy.IsGuarded() && m.Policy.Enforces() && slices.Contains(refused.matches, m.Policy.Match)
}

// losesGuardTo reports whether r takes over the requests of a guarded route of old that cfg lacks.
func (cfg *activeConfig) losesGuardTo(r claimedRoute, old *activeConfig) bool {
	return slices.ContainsFunc(old.claimed, func(was claimedRoute) bool {
		return r.DropsGuard(&was.Route) && !cfg.used[was.digest] && r.policy.Overlaps(was.Match) && !cfg.keepsGuardsElsewhere(r, &was.Route)
	})
}

// chooseSecret switches to the secret that the live keys were written with, if that is another reading of the same file, or
// none in place of the cluster's. The caller has the turn.
func (g *Gateway) chooseSecret(ctx context.Context, l *routelist.RouteList) error {
	cfg := g.config.Load()
	if len(cfg.secret) == 0 {
		return nil
	}
	none, err := g.keysHaveNoSecret(ctx, cfg, l)
	if err != nil {
		return err
	}
	var secret []byte
	if !none {
		if secret, err = g.claims.reading.Find(ctx, cfg.Settings, g.serviceOf(cfg), l); err != nil || bytes.Equal(secret, cfg.secret) {
			return err
		}
	}
	next, err := g.compile(cfg.source, secret)
	if err != nil {
		return err
	}
	if none {
		g.Logger.Warn("gateway: not using the cluster's secret, because the live keys were written without one; " +
			"to add a secret, set gateway_secret_file, and run onced routes accept")
	}
	g.activate(next)
	return nil
}

// keysHaveNoSecret reports whether the live keys were written without the cluster's secret. That happens when a single node
// grows into a cluster.
func (g *Gateway) keysHaveNoSecret(ctx context.Context, cfg *activeConfig, l *routelist.RouteList) (bool, error) {
	if !g.SecretIsDefault {
		return false, nil
	}
	var rivals []*routelist.RouteState
	for _, r := range cfg.claimed {
		if s := l.Find(r.digest); s != nil && s.Status == routelist.RouteActive && s.LiveUntil > l.Now {
			return false, nil
		}
		rivals = append(rivals, l.Rivals(g.claimOf(r, routelist.ClaimUse, cfg, cfg, l))...)
	}
	if len(rivals) > 0 || g.claims.secretRead {
		return slices.ContainsFunc(rivals, func(s *routelist.RouteState) bool { return s.Setting(routelist.SettingSecret) == routelist.NoSecret }), nil
	}
	// Gateways of earlier releases claimed nothing.
	page, err := g.Internal.List(ctx, onced.ListRequest{AllTenants: true, Limit: onced.MaxListLimit})
	none := cfg.WroteAny(page.Records, nil)
	g.claims.secretRead = err == nil && !none
	return none, err
}

// sealingSecret returns the secret for the references to large responses.
func (g *Gateway) sealingSecret(cfg *activeConfig) []byte {
	if len(cfg.secret) == 0 {
		return g.Secret
	}
	return cfg.secret
}

// KeepsSecret reports whether the gateway would still find its records if it started with this content of its secret's file.
func (g *Gateway) KeepsSecret(secret, verbatim []byte) bool {
	inUse := g.sealingSecret(g.config.Load())
	readings := usertext.Secret{Value: secret, Verbatim: verbatim}.Readings()
	return slices.ContainsFunc(readings, func(reading []byte) bool { return bytes.Equal(reading, inUse) })
}

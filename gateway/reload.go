package gateway

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
)

// ErrHidesKeys is the error of a reload that waits for an operator.
var ErrHidesKeys = errors.New("gateway: the reload would hide live keys")

// Reload activates a new configuration, except for Addr and HeaderTimeout. Running requests continue with the old
// one. After an error, the old configuration remains active. See [routes.ErrorPath] for the errors.
//
// Reload refuses a configuration that would hide live keys. If an operator then accepts the change, the gateway activates
// the configuration by itself.
func (g *Gateway) Reload(c Config) error {
	end, _ := g.claims.takeTurn(context.Background())
	defer end()
	ctx, cancel := context.WithTimeout(g.closing, g.RequestTimeout)
	defer cancel()
	if w := g.claims.waiting; w != nil {
		g.claims.waiting = nil
		g.notify(ctx, w.refused, routelist.ClaimWithdraw)
	}
	cfg, err := g.compile(c, g.config.Load().secret)
	if err == nil {
		err = tryNewKeys(g.config.Load(), cfg)
	}
	if err == nil {
		err = g.checkRemoved(ctx, cfg, g.config.Load())
	}
	if err != nil {
		return err
	}
	return g.switchTo(ctx, cfg)
}

// notify tells the cluster about refused claims. If that fails, the next round repeats it, or the cluster forgets them.
func (g *Gateway) notify(ctx context.Context, refused []routelist.RouteClaim, purpose routelist.ClaimPurpose) {
	for i := range refused {
		refused[i].Purpose = purpose
	}
	_, _ = g.claim(ctx, routelist.RouteList{}, refused)
}

// compile returns a configuration that is ready for activate.
func (g *Gateway) compile(c Config, secret []byte) (*activeConfig, error) {
	settings, err := routes.Compile(c, secret)
	if err == nil {
		err = g.checkSizes(c, settings)
	}
	if err != nil {
		return nil, err
	}
	cfg := &activeConfig{Settings: settings, source: c, secret: secret, limiters: map[string]*routeLimits{}}
	if cfg.blobs, err = openBlobs(settings.Blobs); err != nil {
		return nil, fmt.Errorf("gateway: blobs: %w", err)
	}
	cfg.proxy, cfg.authorizer = g.newProxy(cfg), g.newAuthorizer(settings)
	if g.Routes != nil {
		g.describeRoutes(cfg)
	}
	return cfg, nil
}

// activate uses a configuration for new requests.
func (g *Gateway) activate(cfg *activeConfig) {
	old := g.config.Load()
	for _, p := range cfg.Policies {
		l := &routeLimits{}
		if old != nil && old.limiters[p.Match] != nil { // it counts the requests that are still running
			l = old.limiters[p.Match]
		}
		l.limit.Store(p.MaxConcurrent)
		l.fair.Store(p.SharesSlots)
		l.listeners.limit.Store(p.MaxConcurrent)
		cfg.limiters[p.Match] = l
	}
	g.limitMemory(cfg)
	g.upstream.SetRoots(cfg.Roots)
	g.followKeys(old, cfg, g.Report)
	if old == nil {
		g.authorizeHealth.report = g.Report
	}
	g.authorizeHealth.reset()
	g.config.Store(cfg)
	g.warn(cfg)
	if cfg.blobs != nil {
		g.sweeping.Do(func() { go g.sweepBlobs() })
	}
	if slices.ContainsFunc(cfg.Policies, (*routes.Policy).HasLookup) {
		g.resolver.Start(g.closing)
	}
	select {
	case g.claims.wake <- struct{}{}:
	default:
	}
}

// removes returns the protected routes of old that cfg lacks.
func (cfg *activeConfig) removes(old *activeConfig) []claimedRoute {
	return slices.DeleteFunc(slices.Clone(old.claimed), func(was claimedRoute) bool {
		overlaps := func(p *routes.Policy) bool { return p.Overlaps(was.Match) }
		moved := func(r claimedRoute) bool { return cfg.movesGuard(r, &was.Route) } // The cluster judges that change.
		return was.policy.Observes || slices.ContainsFunc(cfg.Policies, overlaps) || slices.ContainsFunc(cfg.claimed, moved)
	})
}

// changes reports whether the cluster must judge a route of cfg before it takes the place of old.
func (cfg *activeConfig) changes(r claimedRoute, old *activeConfig) bool {
	return !old.used[r.digest] || cfg.losesGuardTo(r, old)
}

// checkRemoved returns an error if cfg lacks a protected route that may have live keys, as after a typo in its path. Their
// retries would run again.
func (g *Gateway) checkRemoved(ctx context.Context, cfg, old *activeConfig) error {
	for _, was := range cfg.removes(old) {
		const cure = "keep the route, or give it key: off if its retries may run again"
		list, err := g.Routes.ListRoutes(ctx)
		if err != nil {
			return fmt.Errorf("gateway: the reload removes the route %q, which may have live keys (%w): %s", was.Match, err, cure)
		}
		if s := list.Find(was.digest); s != nil && s.LiveUntil > list.Now {
			return fmt.Errorf("gateway: the reload removes the route %q, which has live keys until %s: %s",
				was.Match, s.LiveUntil.Time().UTC().Format(time.RFC3339), cure)
		}
	}
	return nil
}

// waitingReload is a reload that needs an operator.
type waitingReload struct {
	cfg     *activeConfig
	refused []routelist.RouteClaim
}

// switchTo activates a configuration unless it would hide live keys. The caller has the turn.
func (g *Gateway) switchTo(ctx context.Context, cfg *activeConfig) error {
	old := g.config.Load()
	changed := slices.DeleteFunc(slices.Clone(cfg.claimed), func(r claimedRoute) bool { return !cfg.changes(r, old) })
	if len(changed) == 0 {
		g.activate(cfg)
		return nil
	}
	list, all, err := g.claimChanged(ctx, changed, cfg, old)
	if err != nil {
		if err := cfg.checkAlone(changed, old, err); err != nil {
			return fmt.Errorf("gateway: %w: reload again when it can", err)
		}
		g.activate(cfg)
		return nil
	}
	if refused := slices.DeleteFunc(slices.Clone(all), list.Allows); len(refused) > 0 {
		g.claims.waiting = &waitingReload{cfg, refused}
		var matches, reasons []string
		for _, c := range refused {
			matches, reasons = append(matches, c.Match), append(reasons, list.ExplainRefusal(c))
		}
		old.refusedReload.Store(&refusedRoutes{cfg.Settings, matches})
		return fmt.Errorf("%w: %s", ErrHidesKeys, strings.Join(reasons, "; and "))
	}
	g.claims.admit(all...)
	g.activate(cfg)
	return nil
}

// claimChanged claims the routes that a reload changes. It claims the old ones first, because the cluster may not know them
// yet, and may have older keys for them.
func (g *Gateway) claimChanged(ctx context.Context, changed []claimedRoute, cfg, old *activeConfig) (list routelist.RouteList, all []routelist.RouteClaim, err error) {
	if err = g.claimRound(ctx); err == nil {
		list, err = g.Routes.ListRoutes(ctx)
	}
	if err == nil {
		err = checkLevel(&list)
	}
	if err != nil {
		return list, nil, err
	}
	if g.config.Load() != old {
		return list, nil, errors.New("the gateway has just switched to the secret of the live keys")
	}
	for _, r := range changed {
		all = append(all, g.claimOf(r, routelist.ClaimReload, cfg, old, &list))
	}
	list, err = g.claim(ctx, list, all)
	return list, all, err
}

// checkAlone returns an error if a changed route identifies requests in another way. why is the reason that the cluster
// cannot be asked.
func (cfg *activeConfig) checkAlone(changed []claimedRoute, old *activeConfig, why error) error {
	for _, r := range changed {
		for _, was := range old.claimed {
			harmless := r.OnlyAddsGuards(&was.Route) || cfg.keepsGuardsElsewhere(r, &was.Route)
			takesOver := r.policy.Overlaps(was.Match) || cfg.movesGuard(r, &was.Route)
			if names := r.Changes(&was.Route); len(names) > 0 && !cfg.used[was.digest] && takesOver && !harmless {
				return fmt.Errorf("the route %q changes %s, and the cluster cannot say whether that hides live keys (%w)",
					r.Match, stored.Options(strings.Join(names, " and ")), why)
			}
		}
	}
	return nil
}

// continueReload keeps a refused reload ready for an operator, and completes it once it is accepted. The caller has
// the turn.
func (g *Gateway) continueReload(ctx context.Context, l *routelist.RouteList) {
	w := g.claims.waiting
	if w == nil {
		return
	}
	blocked := slices.DeleteFunc(slices.Clone(w.refused), func(c routelist.RouteClaim) bool { return len(l.Hides(c)) == 0 })
	switch {
	case len(blocked) > 0:
		g.notify(ctx, blocked, routelist.ClaimWait)
		return
	case !slices.ContainsFunc(w.refused, l.Allows): // The file may have changed long ago.
		g.Logger.Info("gateway: the refused reload would no longer hide live keys: reload again to apply it")
	default:
		g.claims.admit(slices.DeleteFunc(slices.Clone(w.refused), func(c routelist.RouteClaim) bool { return !l.Allows(c) })...)
		g.activate(w.cfg)
		g.Logger.Info("gateway: the change was accepted, so the refused reload is now active")
	}
	g.claims.waiting = nil
}

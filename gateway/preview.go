package gateway

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/routelist"
)

// Preview judges the next configuration of a standalone gateway like a reload, but activates no route.
type Preview struct {
	Old, Next Config // equal for a new gateway
	Secret    routes.SecretSearch
	Routes    routelist.RouteTable
}

// HiddenKeysError is the error for routes that an operator must accept.
type HiddenKeysError struct {
	Digests []string
	reasons []string
}

// Error implements error.
func (e *HiddenKeysError) Error() string { return strings.Join(e.reasons, "; and ") }

// Ask returns an error unless the cluster allows all routes. It keeps those that it refuses ready for an operator.
// list is the cluster's current one.
func (p Preview) Ask(ctx context.Context, list routelist.RouteList) error {
	g := &Gateway{Deps: Deps{Routes: p.Routes}}
	old, cfg, err := p.describe(g, nil)
	if err != nil {
		return err
	}
	secret, err := p.Secret.Find(ctx, cfg.Settings, cfg.Service, &list)
	if err == nil {
		old, cfg, err = p.describe(g, secret)
	}
	if err == nil {
		err = g.checkRemoved(ctx, cfg, old)
	}
	if err != nil {
		return err
	}
	var claims []routelist.RouteClaim
	for _, r := range cfg.claimed {
		if c := g.claimOf(r, routelist.ClaimStart, cfg, old, &list); cfg.changes(r, old) || !list.Allows(c) {
			c.Purpose = routelist.ClaimWait
			claims = append(claims, c)
		}
	}
	if list, err = g.claim(ctx, list, claims); err != nil {
		return err
	}
	refusal := &HiddenKeysError{}
	for _, c := range claims {
		if list.Refuses(c) {
			refusal.Digests, refusal.reasons = append(refusal.Digests, c.Digest()), append(refusal.reasons, list.ExplainChange(c))
		}
	}
	if refusal.Digests != nil {
		return refusal
	}
	return nil
}

// Alone is like Ask, if the cluster has failed with the error why. It refuses each change that could hide keys.
func (p Preview) Alone(why error) error {
	old, cfg, err := p.describe(&Gateway{}, nil)
	if err != nil {
		return err
	}
	if removed := cfg.removes(old); len(removed) > 0 {
		return fmt.Errorf("the route %q is missing, and the cluster cannot say whether it has live keys (%w)", removed[0].Match, why)
	}
	changed := slices.DeleteFunc(slices.Clone(cfg.claimed), func(r claimedRoute) bool { return !cfg.changes(r, old) })
	return cfg.checkAlone(changed, old, why)
}

func (p Preview) describe(g *Gateway, secret []byte) (old, next *activeConfig, _ error) {
	describe := func(c Config) (*activeConfig, error) {
		settings, err := routes.Compile(c.WithoutFiles(), secret)
		cfg := &activeConfig{Settings: settings}
		if err == nil {
			g.describeRoutes(cfg)
		}
		return cfg, err
	}
	old, oldErr := describe(p.Old)
	next, err := describe(p.Next)
	if oldErr != nil { // No gateway can be running with it.
		old = next
	}
	return old, next, err
}

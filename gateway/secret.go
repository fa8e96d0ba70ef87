package gateway

import (
	"bytes"
	"context"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/usertext"
)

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

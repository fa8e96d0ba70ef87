package gateway

import (
	"context"
	"log/slog"
	"net/http"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
)

// Trial sends an operation and its lookup to the upstream exactly as a gateway does, but without a record, so nothing
// protects the operation. onced verify tests a service with it.
type Trial struct {
	Settings *routes.Settings
	Match    routes.Match  // of Request; it must have a Policy
	Request  *http.Request // as a gateway receives it; its body is not used
	Body     []byte
	Key      onced.Key
	Dial     upstream.DialFunc // nil means TCP
}

// LookupsPath, followed by a routes.Policy.LookupDigest, responds with 204 if a route of the gateway has this lookup, and
// otherwise with 409. A Trial proves nothing about a gateway that runs with another one.
const LookupsPath = "/.onced/lookups/"

func confirmLookup(w http.ResponseWriter, cfg *activeConfig, digest string) {
	confirm(w, cfg, func(p *routes.Policy) bool { return p.LookupDigest() == digest })
}

// confirm says whether a route has a property.
func confirm(w http.ResponseWriter, cfg *activeConfig, has func(*routes.Policy) bool) {
	w.Header().Set("Cache-Control", "no-store")
	if slices.ContainsFunc(cfg.Policies, has) {
		w.WriteHeader(http.StatusNoContent)
	} else {
		w.WriteHeader(http.StatusConflict)
	}
}

// AuthorizePath, followed by a routes.Settings.AuthorizeDigest, responds like LookupsPath.
const AuthorizePath = "/.onced/authorize/"

// GuardsPath, followed by a GuardDigest, responds like LookupsPath. onced verify sends a second key for an order only to a gateway
// that enforces the guard.
const GuardsPath = "/.onced/guards/"

// GuardDigest identifies a route and its guards.
func GuardDigest(s *routes.Settings, p *routes.Policy) string {
	r := s.Describe(p, "")
	r.Settings = slices.DeleteFunc(r.Settings, func(s onced.RouteSetting) bool { return !onced.IsGuardSetting(s.Name) })
	return r.Digest()
}

func confirmGuards(w http.ResponseWriter, cfg *activeConfig, digest string) {
	confirm(w, cfg, func(p *routes.Policy) bool {
		return p.Enforces() && p.IsGuarded() && GuardDigest(cfg.Settings, p) == digest
	})
}

// Send runs the operation at the upstream. The caller must close the body of the response.
func (t *Trial) Send(ctx context.Context) (*http.Response, error) {
	o := t.operation()
	return o.g.upstream.Send(o.upstreamRequest(ctx), false, nil)
}

// LookUp sends the route's lookup. It returns the response that a gateway would store without omit_response, nil if the upstream
// reports that the operation never happened, or an error if the upstream's response settles nothing.
func (t *Trial) LookUp(ctx context.Context) (*onced.Response, error) {
	o, policy := t.operation(), *t.Match.Policy
	o.policy, policy.OmitsResponse = &policy, false
	return o.sendLookup(ctx, onced.Record{ID: o.id, Token: o.token, Attempt: o.attempt})
}

// operation returns the first attempt of the operation.
func (t *Trial) operation() *operation {
	log := slog.New(slog.DiscardHandler)
	g := &Gateway{Deps: Deps{Logger: log, RequestTimeout: DefaultRequestTimeout, Meter: noMeter{}}, upstream: upstream.NewClient(t.Dial)}
	g.upstream.SetRoots(t.Settings.Roots)
	return &operation{
		g: g, cfg: &activeConfig{Settings: t.Settings}, policy: t.Match.Policy, match: t.Match, req: outbound.WithRequestID(t.Request), log: log,
		id: onced.ID{Key: t.Key}, body: t.Body, token: 1, attempt: 1,
	}
}

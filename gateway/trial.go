package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/routelist"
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
	r.Settings = slices.DeleteFunc(r.Settings, func(s routelist.RouteSetting) bool { return !routelist.IsGuardSetting(s.Name) })
	return r.Digest()
}

func confirmGuards(w http.ResponseWriter, cfg *activeConfig, digest string) {
	confirm(w, cfg, func(p *routes.Policy) bool {
		return p.Enforces() && p.IsGuarded() && GuardDigest(cfg.Settings, p) == digest
	})
}

// Send runs the operation at the upstream. The caller must close the body of the response.
func (t *Trial) Send(ctx context.Context) (*http.Response, error) {
	first := outbound.Attempt{Key: t.Key, Token: 1, Number: 1, Body: t.Body, Pays: t.Match.Policy.PaymentName()}
	return t.client().Send(outbound.Request(ctx, t.Settings, outbound.WithRequestID(t.Request), first), false, nil)
}

// LookUp sends the route's lookup. It returns the response that a gateway would store without omit_response, nil if the upstream
// reports that the operation never happened, or an error if the upstream's response settles nothing.
func (t *Trial) LookUp(ctx context.Context) (*onced.Response, error) {
	match, policy := t.Match, *t.Match.Policy
	match.Policy, policy.OmitsResponse = &policy, false
	q := lookup.Query{
		Upstream: t.client(), Settings: t.Settings, Match: match, ID: onced.ID{Key: t.Key}, Request: outbound.WithRequestID(t.Request),
		RequestTimeout: DefaultRequestTimeout, Log: slog.New(slog.DiscardHandler),
	}
	return q.Send(ctx, onced.Record{ID: q.ID, Token: 1, Attempt: 1})
}

// LookUpOrder sends the lookup of the route's pays, which it must have. It returns paid, unpaid, failed, or pending, or an error.
func (t *Trial) LookUpOrder(ctx context.Context) (onced.OrderStatus, error) {
	_, target, err := t.Match.Payment(fingerprint.Request{Header: t.Request.Header, Body: t.Body})
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, min(max(t.Match.Policy.Timeout, time.Second), DefaultRequestTimeout))
	defer cancel()
	order := lookup.NewOrder(t.client(), t.Settings, t.Match.Policy, outbound.WithRequestID(t.Request), target)
	answer, err := order.Send(ctx)
	if answer.Denial != nil {
		return "", fmt.Errorf("the lookup returned status %d", answer.Denial.Status)
	}
	return answer.Status, err
}

func (t *Trial) client() *upstream.Client {
	c := upstream.NewClient(t.Dial)
	c.SetRoots(t.Settings.Roots)
	return c
}

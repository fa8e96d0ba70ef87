package httpapi

import (
	"context"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/tokens"
)

var someRoute = routelist.RouteState{
	Route: routelist.Route{Service: "s", Name: "POST /a", Match: "POST /a", Settings: []routelist.RouteSetting{{Name: "scope", Value: "account"}}},
	ID:    "d", Status: routelist.RouteActive, Replaces: []string{"e"}, InUse: true, LiveUntil: at, SeenAt: at, RefusedAt: at, AcceptedAt: at, BusyUntil: at,
	Gap: routelist.Gap{Cause: routelist.GapChange, Since: at, QuietAt: at, Until: at},
}

var someRoutes = routelist.RouteList{Now: at, Checked: true, Routes: []routelist.RouteState{someRoute}, Gap: someRoute.Gap}

func (s *scripted) ListRoutes(ctx context.Context) (routelist.RouteList, error) {
	return someRoutes, s.ask(ctx, nil)
}
func (s *scripted) ClaimRoutes(ctx context.Context, claims []routelist.RouteClaim) (routelist.RouteList, error) {
	return someRoutes, s.ask(ctx, claims)
}
func (s *scripted) AcceptRoutes(ctx context.Context, r routelist.AcceptRequest) ([]routelist.Acceptance, error) {
	return []routelist.Acceptance{{Route: someRoute, Changes: []string{"scope"}, AtLeast: true}}, s.ask(ctx, r)
}
func (s *scripted) EndGaps(ctx context.Context, digests []string, _ string) error {
	return s.ask(ctx, digests)
}

func (s *scripted) StartGaps(ctx context.Context, digests []string) error { return s.ask(ctx, digests) }

func TestRouteCalls(t *testing.T) {
	ring := &keyring{t: t}
	client, gateway, operator := ring.add("acme", tokens.RoleClient, ""), ring.add("acme", tokens.RoleGateway, ""), ring.add("acme", tokens.RoleOperator, "")
	for _, c := range []struct {
		name, token, path, body string
		status                  int
	}{
		{"a gateway claims", gateway, "/v1/routes", `{"routes":[]}`, 200},
		{"a gateway accepts its own change", gateway, "/v1/routes/accept", `{"digests":["d"]}`, 403},
		{"a gap without routes", operator, "/v1/gap/start", `{"digests":[]}`, 400},
		{"a gateway ends a gap", gateway, "/v1/gap/end", `{"all":true}`, 403},
		{"an accept without digests", operator, "/v1/routes/accept", `{"digests":[]}`, 400},
		{"an empty list does not end all gaps", operator, "/v1/gap/end", `{"digests":[]}`, 400},
		{"some gaps and all", operator, "/v1/gap/end", `{"digests":["d"],"all":true}`, 400},
		{"a client names a route", client, "/v1/keys/k/reserve", `{"fingerprint":""}`, 403},
	} {
		k := &scripted{}
		w := do(secured(ring, k, false), "POST", c.path, c.body, "Authorization", "Bearer "+c.token, "Onced-Route", "d")
		if w.Code != c.status || (k.calls > 0) != (c.status == 200) {
			t.Errorf("%s: got %d %s after %d calls", c.name, w.Code, w.Body, k.calls)
		}
	}
	k := fitting("reserve")
	do(secured(ring, k, false), "POST", "/v1/keys/k/reserve", `{"fingerprint":""}`, "Authorization", "Bearer "+gateway, "Onced-Route", "d")
	if r, _ := k.request.(onced.ReserveRequest); r.RouteDigest != "d" {
		t.Errorf("the reserve has the digest %q", r.RouteDigest)
	}
}

package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/wire"
)

// identified is a node of the cluster with an ID.
type identified struct {
	fixed
	id string
}

func (c identified) Membership() (node, clusterID string, members int) { return "n1", c.id, 3 }

// tokensInState is a cluster in which every stored token is called billing, and has one state.
type tokensInState struct {
	admin.APITokens
	state admin.APITokenState
}

func (s tokensInState) FindAPIToken(context.Context, admin.TokenDigest) (*admin.APIToken, error) {
	return &admin.APIToken{Name: "billing", Tenant: "default", Roles: []string{"gateway"}, State: s.state}, nil
}

func TestWhichRefusalsCount(t *testing.T) {
	const reserve, routes, batch = "POST /v1/keys/k/reserve", "GET /v1/routes", "POST /v1/batch"
	const reconnect = "run onced reconnect"
	ours, old := strings.Repeat("a", 32), strings.Repeat("b", 32)
	ring := &keyring{t: t}
	gateway, client := ring.add("default", tokens.RoleGateway, "billing"), ring.add("acme", tokens.RoleClient, "billing")
	operator, support := ring.add("default", tokens.RoleOperator, "billing"), ring.add("acme", tokens.RoleSupport, "billing")
	misplaced := ring.add("absent/default", tokens.RoleGateway, "billing")
	stored := "onced_c_" + strings.Repeat("a", 52)
	bodies := map[string]string{
		reserve: `{"fingerprint":"f"}`,
		batch:   `{"operations":[{"op":"reserve","tenant":"globex","key":"k","fingerprint":"f"}]}`,
	}
	for name, c := range map[string]struct {
		token, request, named string
		state                 admin.APITokenState // of the stored token
		starting              bool                // the node has no cluster yet
		cause                 string              // a part of the finding; "" = the request does not count
		hint                  bool
	}{
		"a success":                      {token: gateway, request: reserve, named: ours},
		"the old ID":                     {token: client, request: reserve, named: old, cause: reconnect},
		"the old ID in a batch":          {token: client, request: batch, named: old, cause: reconnect},
		"the old ID of an idle gateway":  {token: gateway, request: routes, named: old, cause: reconnect},
		"the old ID and a stored token":  {token: stored, state: admin.APITokenActive, request: reserve, named: old, cause: reconnect},
		"a service with the operator's":  {token: operator, request: reserve, named: old, cause: reconnect},
		"an operator with the old ID":    {token: operator, request: routes, named: old},
		"a status with the old ID":       {token: gateway, request: "GET /v1/cluster", named: old},
		"a caller that is starting":      {token: gateway, request: reserve, named: wire.UnknownCluster},
		"a node that is starting":        {token: gateway, request: reserve, named: ours, starting: true},
		"no token":                       {request: reserve, named: old},
		"an unknown token":               {token: "wrong", request: reserve},
		"an unknown token and an old ID": {token: "wrong", request: reserve, named: old},
		"too few roles":                  {token: support, request: reserve, cause: "requires the role client"},
		"too few roles for a gateway":    {token: client, request: routes, cause: "requires the role gateway"},
		"another tenant in a batch":      {token: client, request: batch, cause: "the tenant globex"},
		"an unknown private service":     {token: misplaced, request: reserve, cause: "has no private service"},
		"a person with too few roles":    {token: support, request: routes},
		"another call of a service":      {token: client, request: "GET /v1/tokens"},
		"a suspended token":              {token: stored, state: admin.APITokenSuspended, request: reserve, cause: "onced token confirm"},
		"an expired token":               {token: stored, state: admin.APITokenExpired, request: reserve, hint: true},
		"a revoked token":                {token: stored, state: admin.APITokenRevoked, request: reserve, hint: true},
		"a revoked token and an old ID":  {token: stored, state: admin.APITokenRevoked, request: reserve, named: old, hint: true},
	} {
		t.Run(name, func(t *testing.T) {
			keeper := fsmtest.NewKeeper(func() onced.Instant { return at })
			cfg, store := secured(ring, &scripted{}, false), &reports.Store{}
			cfg.Keeper, cfg.Reporter, cfg.Cluster = keeper, store, identified{id: ours}
			if c.starting {
				cfg.Cluster = identified{}
			}
			cfg.Authenticator.(*TokenAuth).UseCluster(tokensInState{keeper.APITokens(), c.state})
			var counted []string
			cfg.RepeatFinding = func(subject string, f admin.Finding) {
				counted = append(counted, fmt.Sprint(subject, " ", f.Kind, " ", f.Text))
			}
			method, path, _ := strings.Cut(c.request, " ")
			w := do(cfg, method, path, bodies[c.request], "Authorization", "Bearer "+c.token, wire.ClusterHeader, c.named)

			got := strings.Join(counted, "\n")
			const begin = `billing refused_service the nodes keep refusing the service "billing": `
			if strings.HasPrefix(got, begin) != (c.cause != "") || !strings.Contains(got, c.cause) {
				t.Errorf("counted %q, want %q; the response is %d %s", got, c.cause, w.Code, w.Body)
			}
			if slices.Contains(store.Recent().Warnings, reports.Warning{Kind: reports.EndedToken, Subject: "billing"}) != c.hint {
				t.Errorf("got the warnings %v", store.Recent().Warnings)
			}
		})
	}
}

// TestOtherClusterCreatesNoService verifies that a node still does nothing when it identifies the sender of such a call.
func TestOtherClusterCreatesNoService(t *testing.T) {
	ring, keeper := &keyring{t: t}, fsmtest.NewKeeper(func() onced.Instant { return at })
	token := ring.add("billing/default", tokens.RoleGateway, "billing")
	ring.lines[0] += " " + tokens.PrivateMark
	cfg := secured(ring, keeper, false)
	cfg.Cluster, cfg.RepeatFinding = identified{id: "new"}, func(string, admin.Finding) {}
	cfg.Authenticator.(*TokenAuth).UseCluster(keeper.APITokens())
	for services, named := range []string{"old", "new"} {
		do(cfg, "POST", "/v1/keys/k/reserve", `{"fingerprint":"f"}`, "Authorization", "Bearer "+token, wire.ClusterHeader, named)
		if got := keeper.APITokens().PrivateServices(); len(got) != services {
			t.Errorf("after a call for the %s cluster, the services are %v", named, got)
		}
	}
}

func TestWhoSeesRefusedServices(t *testing.T) {
	ring := &keyring{t: t}
	for role, sees := range map[tokens.Roles]bool{tokens.RoleOperator: true, tokens.RoleClient: false, tokens.RoleSupport: false} {
		token := ring.add("acme", role, "")
		member := admin.Member{MemberInfo: admin.MemberInfo{
			Findings: []admin.Finding{{Kind: admin.FindingRefusedService, Text: refusalPrefix + "billing"}},
			Reported: &reports.Reported{Warnings: []reports.Warning{{Kind: reports.EndedToken, Subject: "mailer"}}},
		}}
		cfg := secured(ring, &scripted{}, false)
		cfg.Cluster = fixed{status: admin.ClusterStatus{Leader: "n1", Members: []admin.Member{member, member}}}
		body := do(cfg, http.MethodGet, "/v1/cluster", "", "Authorization", "Bearer "+token).Body.String()
		problem := hiddenProblem
		if sees {
			problem = refusalPrefix + "billing"
		}
		if !strings.Contains(body, `"health":"degraded","problems":["`+problem+`"]`) {
			t.Errorf("%s: want only the problem %q in %s", role, problem, body)
		}
		if strings.Contains(body, "billing") != sees || strings.Contains(body, "mailer") != sees {
			t.Errorf("%s may see the names: %t; got %s", role, sees, body)
		}
		if strings.Contains(body, `"`+admin.EndedTokenHint) != sees || strings.Contains(body, reports.HintWarning) {
			t.Errorf("%s may see the hint, which is no warning: %t; got %s", role, sees, body)
		}
	}
}

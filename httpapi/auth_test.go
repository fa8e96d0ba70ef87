package httpapi

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/metrics"
	"github.com/onced/onced/internal/tokens"
)

// keyring is a tokens file with its tokens.
type keyring struct {
	t     *testing.T
	lines []string
}

// add creates a token.
func (k *keyring) add(tenant string, roles tokens.Roles, name string) (token string) {
	k.t.Helper()
	token, line, err := tokens.New(tenant, roles, name)
	if err != nil {
		k.t.Fatal(err)
	}
	k.lines = append(k.lines, line)
	return token
}

func (k *keyring) table() *tokens.Table {
	k.t.Helper()
	table, err := tokens.Parse([]byte(strings.Join(k.lines, "\n")))
	if err != nil {
		k.t.Fatal(err)
	}
	return table
}

func secured(k *keyring, keeper onced.Keeper, byTenant bool) Config {
	cfg := config(keeper)
	cfg.Authenticator = NewTokenAuth(k.table())
	cfg.Metrics = metrics.New(metrics.Options{Registry: prometheus.NewRegistry(), ByTenant: byTenant})
	return cfg
}

// TestTenantOfToken verifies which tenant's keys each role can use.
func TestTenantOfToken(t *testing.T) {
	ring := &keyring{t: t}
	for _, c := range []struct {
		roles       tokens.Roles
		header      string
		tenant, err string
	}{
		{tokens.RoleClient, "", "acme", ""},
		{tokens.RoleClient, "acme", "acme", ""},
		{tokens.RoleClient, "globex", "", "requires the role gateway or operator; the token has client"},
		{tokens.RoleClient | tokens.RoleAdmin | tokens.RoleBackup, "globex", "", "requires the role gateway or operator"},
		{tokens.RoleGateway, "", "acme", ""},
		{tokens.RoleGateway, "globex", "globex", ""},
		{tokens.RoleOperator, "", "acme", ""},
		{tokens.RoleOperator, "globex", "globex", ""},
	} {
		token := ring.add("acme", c.roles, "")
		for _, call := range calls[:6] {
			keeper := &scripted{record: running, result: onced.ReserveResult{Record: running}}
			headers := []string{"Authorization", "Bearer " + token}
			if c.header != "" {
				headers = append(headers, TenantHeader, c.header)
			}
			w := do(secured(ring, keeper, false), call.method, call.path, call.body, headers...)
			if c.err != "" {
				checkProblem(t, w, 403, onced.CodeForbidden, c.err)
			} else if got := tenantAsked(keeper.request); got != c.tenant {
				t.Errorf("%s with %s for %q: the tenant is %q, want %q", call.name, c.roles, c.header, got, c.tenant)
			}
		}
	}
}

// TestCredentialsRequired verifies that no call is allowed without a known token.
func TestCredentialsRequired(t *testing.T) {
	for _, c := range calls {
		for _, headers := range [][]string{nil, {TenantHeader, "acme"}, {"Authorization", "Bearer onced_" + strings.Repeat("a", 52)}} {
			checkProblem(t, do(newEverything(&keyring{t: t}).Config, c.method, c.path, c.body, headers...), 401, onced.CodeUnauthenticated, "")
		}
	}
}

func tenantAsked(request any) string {
	switch r := request.(type) {
	case onced.ReserveRequest:
		return r.Tenant
	case onced.CompleteRequest:
		return r.Tenant
	case onced.ReleaseRequest:
		return r.Tenant
	case onced.RenewRequest:
		return r.Tenant
	case onced.ResolveRequest:
		return r.Tenant
	case onced.ForgetRequest:
		return r.Tenant
	case onced.GetRequest:
		return r.Tenant
	case onced.ListRequest:
		return r.Tenant
	}
	return fmt.Sprintf("%T", request)
}

// TestListAllTenants verifies which roles can list the records of all tenants.
func TestListAllTenants(t *testing.T) {
	ring := &keyring{t: t}
	for role, status := range map[tokens.Roles]int{
		tokens.RoleClient: 403, tokens.RoleGateway: 200, tokens.RoleOperator: 200, tokens.RoleAdmin: 403, tokens.RoleBackup: 403,
	} {
		keeper, token := &scripted{}, ring.add("acme", role, "")
		w := do(secured(ring, keeper, false), "GET", "/v1/keys?all_tenants=true", "", "Authorization", "Bearer "+token)
		if w.Code != status || (keeper.calls != 0) != (status == 200) {
			t.Errorf("%s: %d %s, the Keeper got %d calls", role, w.Code, w.Body, keeper.calls)
		}
	}
}

// TestHistoryOfClient verifies that only operators see who settled a key.
func TestHistoryOfClient(t *testing.T) {
	ring := &keyring{t: t}
	for role, want := range map[tokens.Roles]string{
		tokens.RoleClient: replaysBody + storyBody, tokens.RoleGateway: replaysBody + storyBody,
		tokens.RoleOperator: replaysBody + `,"decisions":[` + decisionBody + "]" + storyBody,
	} {
		token := ring.add("acme", role, "")
		if w := do(secured(ring, &scripted{}, false), "GET", "/v1/keys/k/history", "", "Authorization", "Bearer "+token); w.Body.String() != want {
			t.Errorf("%s: got %s, want %s", role, w.Body, want)
		}
	}
}

// TestMetricsByTenant verifies that clients cannot read metrics that name tenants.
func TestMetricsByTenant(t *testing.T) {
	ring := &keyring{t: t}
	for role, status := range map[tokens.Roles]int{
		tokens.RoleClient: 403, tokens.RoleGateway: 200, tokens.RoleOperator: 200, tokens.RoleAdmin: 200, tokens.RoleBackup: 403,
		tokens.RoleSupport: 403, tokens.RoleMetrics: 200,
	} {
		token := ring.add("acme", role, "")
		if w := do(secured(ring, &scripted{}, true), "GET", "/metrics", "", "Authorization", "Bearer "+token); w.Code != status {
			t.Errorf("%s: %d %s", role, w.Code, w.Body)
		}
	}
}

// TestPublicPages verifies which pages do not require authentication.
func TestPublicPages(t *testing.T) {
	for _, path := range []string{"/healthz", "/readyz", "/problems/", "/problems/unauthenticated", "/openapi.yaml"} {
		for _, headers := range [][]string{nil, {"Authorization", "Bearer nonsense"}} {
			if w := do(secured(&keyring{t: t}, &scripted{}, false), "GET", path, "", headers...); w.Code != 200 {
				t.Errorf("%s: %d %s", path, w.Code, w.Body)
			}
		}
	}
}

// TestAuthorizationHeader verifies which forms of the Authorization header are accepted.
func TestAuthorizationHeader(t *testing.T) {
	ring := &keyring{t: t}
	token := ring.add("acme", tokens.RoleClient, "")
	for line, status := range map[string]int{
		"Bearer " + token:               200,
		"bearer " + token:               200,
		"BEARER   " + token + " ":       200,
		token:                           401,
		"Basic " + token:                401,
		"Bearer":                        401,
		"Bearer ":                       401,
		"Bearer " + token + "x":         401,
		"Bearer " + token[:50]:          401,
		"Bearer\t" + token:              401,
		"Bearer " + token + ",x":        401,
		"Bearer " + ring.lines[0]:       401,
		"Bearer " + token + " " + token: 401,
	} {
		if w := do(secured(ring, &scripted{record: running}, false), "GET", "/v1/keys/k", "", "Authorization", line); w.Code != status {
			t.Errorf("%q: %d, want %d", line, w.Code, status)
		}
	}
	w := do(secured(ring, &scripted{}, false), "GET", "/v1/keys/k", "", "Authorization", "Bearer "+token, "Onced-Tenant", "a b")
	checkProblem(t, w, 400, onced.CodeInvalidRequest, "the tenant")
}

// TestRevokedToken verifies that a revoked token has the same result as an unknown one, whether the
// key exists or not.
func TestRevokedToken(t *testing.T) {
	ring := &keyring{t: t}
	token, other := ring.add("acme", tokens.RoleClient, ""), ring.add("acme", tokens.RoleClient, "")
	cfg := secured(ring, fsmtest.NewKeeper(func() onced.Instant { return at }), false)
	credentials := cfg.Authenticator.(*TokenAuth)
	handler := New(cfg)
	send := func(token, method, path, body string) *httptest.ResponseRecorder {
		r := httptest.NewRequest(method, path, strings.NewReader(body))
		r.Header.Set("Authorization", "Bearer "+token)
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		return w
	}
	if w := send(token, "POST", "/v1/keys/there/reserve", `{"fingerprint":""}`); w.Code != 201 {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	ring.lines = ring.lines[1:]
	credentials.Use(ring.table())
	stranger := send("onced_nobody", "GET", "/v1/keys/there", "").Body.String()
	for _, path := range []string{"/v1/keys/there", "/v1/keys/absent", "/v1/keys/%00", "/v1/keys", "/v1/keys/there?wait=nonsense"} {
		w := send(token, "GET", path, "")
		checkProblem(t, w, 401, onced.CodeUnauthenticated, "unknown")
		if w.Body.String() != stranger {
			t.Errorf("%s: %s\nan unknown token gets %s", path, w.Body, stranger)
		}
	}
	if w := send(other, "GET", "/v1/keys/there", ""); w.Code != 200 {
		t.Errorf("other token: %d %s", w.Code, w.Body)
	}
}

// TestAuditNamesCaller verifies that the audit log contains the name of the credentials, but never a
// token.
func TestAuditNamesCaller(t *testing.T) {
	ring := &keyring{t: t}
	token := ring.add("acme", tokens.RoleOperator, "ann@example")
	cfg := secured(ring, &scripted{}, false)
	log := &strings.Builder{}
	cfg.Logger = textLogger(log)
	if w := do(cfg, "DELETE", "/v1/keys/k?reason=gdpr", "", "Authorization", "Bearer "+token); w.Code != http.StatusNoContent {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	if !strings.Contains(log.String(), "msg=audit who=ann@example") || !strings.Contains(log.String(), "tenant=acme") || strings.Contains(log.String(), token) {
		t.Error(log)
	}
}

func TestWhoami(t *testing.T) {
	ring := &keyring{t: t}
	token := ring.add("acme", tokens.RoleOperator|tokens.RoleAdmin, "ann")
	for _, c := range []struct {
		cfg  Config
		want string
	}{
		{config(&scripted{}), `{"name":"anonymous","tenant":"default","roles":["client","gateway","operator","admin","backup"]}`},
		{secured(ring, &scripted{}, false), `{"name":"ann","tenant":"acme","roles":["operator","admin"]}`},
	} {
		if w := do(c.cfg, "GET", "/v1/whoami", "", "Authorization", "Bearer "+token); w.Code != 200 || w.Body.String() != c.want {
			t.Errorf("%d %s, want %s", w.Code, w.Body, c.want)
		}
	}
}

// TestServiceOfReserve verifies that only gateways can name the service that looks up an operation, also in a batch.
func TestServiceOfReserve(t *testing.T) {
	const operation = `"fingerprint":"f","service":"s"}`
	for roles, want := range map[tokens.Roles]bool{tokens.RoleClient: false, tokens.RoleGateway: true} {
		ring := &keyring{t: t}
		token := ring.add("acme", roles, "")
		for path, body := range map[string]string{"/v1/keys/k/reserve": "{" + operation, "/v1/batch": `{"operations":[{"op":"reserve","key":"k",` + operation + "]}"} {
			keeper := &scripted{result: onced.ReserveResult{Record: running}}
			w := do(secured(ring, keeper, false), "POST", path, body, "Authorization", "Bearer "+token)
			if refused := strings.Contains(w.Body.String(), `"code":"forbidden"`); refused == want || (keeper.calls == 1) != want {
				t.Errorf("%s with %s: %d calls reached the cluster, and the response is %s", path, roles, keeper.calls, w.Body)
			}
		}
	}
}

// TestNoAuthHosts verifies that a website cannot use the API through its own name.
func TestNoAuthHosts(t *testing.T) {
	cfg := config(&scripted{})
	for host, want := range map[string]int{
		"localhost:8480": 200, "127.0.0.1:8480": 200, "10.0.0.1": 200, "[::1]:8480": 200, "[::ffff:10.0.0.1]": 200, "LocalHost": 200, "": 200,
		"Example.com:8480": 200, "evil.example.com": 403, "evil": 403, "127.0.0.1.example.org:8480": 403, "localhost.example.org": 403, "a.b:x": 403,
	} {
		for path, want := range map[string]int{"/v1/keys": want, "/healthz": 200, "/readyz": 200, "/problems/": 200} {
			r := httptest.NewRequest("GET", path, nil)
			r.Host = host
			w := httptest.NewRecorder()
			if New(cfg).ServeHTTP(w, r); w.Code != want {
				t.Errorf("%s on host %q: status %d, want %d: %s", path, host, w.Code, want, w.Body)
			}
		}
	}
}

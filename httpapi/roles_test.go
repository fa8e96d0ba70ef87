package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/tokens"
)

// calls contains a valid request for each endpoint, by the endpoint's name, and the roles that allow it.
var calls = []struct{ name, method, path, body, roles string }{
	{"reserve", "POST", "/v1/keys/k/reserve", `{"fingerprint":"f"}`, "client gateway operator"},
	{"complete", "POST", "/v1/keys/k/complete", `{"token":1,"response":{"status":200}}`, "client gateway operator"},
	{"release", "POST", "/v1/keys/k/release", `{"owner":"o"}`, "client gateway operator"},
	{"renew", "POST", "/v1/keys/k/renew", `{"token":1}`, "client gateway operator"},
	{"get", "GET", "/v1/keys/k", "", "client gateway operator support"},
	{"list", "GET", "/v1/keys", "", "client gateway operator support"},
	{"answer", "POST", "/v1/keys/k/answer", `{"token":1,"outcome":"not_executed"}`, "client gateway operator"},
	{"allow", "POST", "/v1/keys/k/allow", `{"reason":"r"}`, "operator"},
	{"check", "POST", "/v1/keys/k/check", `{"reason":"r"}`, "operator"},
	{"questions", "POST", "/v1/lookups", `{"name":"n"}`, "client gateway operator"},
	{"search", "GET", "/v1/search?id=k", "", "client gateway operator support"},
	{"batch", "POST", "/v1/batch", `{"operations":[{"op":"reserve","key":"k","fingerprint":"f"}]}`, "client gateway operator"},
	{"report", "POST", "/v1/reports", `{}`, "client gateway operator"},
	{"resolve", "POST", "/v1/keys/k/resolve", `{"outcome":"released","reason":"r","force":true}`, "operator"},
	{"forget", "DELETE", "/v1/keys/k?force=true", "", "operator"},
	{"erase", "POST", "/v1/erase", `{"key":"k","reason":"r"}`, "operator"},
	{"purge", "GET", "/v1/purge", "", "operator"},
	{"marker_list", "GET", "/v1/redis/markers", "", "client gateway operator support"},
	{"marker_resolve", "POST", "/v1/redis/markers", `{"scope":"s","key":"k","token":1,"outcome":"released","reason":"r"}`, "operator"},
	{"history", "GET", "/v1/keys/k/history", "", "client gateway operator support"},
	{"remembered", "GET", "/v1/remembered?id=k", "", "client gateway operator support"},
	{"remembered_allow", "DELETE", "/v1/remembered?label_value=v&reason=r", "", "operator"},
	{"decisions", "GET", "/v1/decisions", "", "operator support"},
	{"import", "POST", "/v1/import", `{"items":[{"tenant":"acme","key":"k","state":"unknown"}]}`, "operator"},
	{"export", "GET", "/v1/export", "", "operator backup"},
	{"route_list", "GET", "/v1/routes", "", "gateway operator admin"},
	{"route_claim", "POST", "/v1/routes", `{"routes":[]}`, "gateway operator"},
	{"route_accept", "POST", "/v1/routes/accept", `{"digests":["d"]}`, "operator"},
	{"gap_start", "POST", "/v1/gap/start", `{"digests":["d"]}`, "operator"},
	{"gap_end", "POST", "/v1/gap/end", `{"all":true}`, "operator"},
	{"member_add", "POST", "/v1/cluster/members", `{"id":"n4","address":"h:1"}`, "admin"},
	{"member_remove", "DELETE", "/v1/cluster/members/n4", "", "admin"},
	{"diagnosis", "GET", "/v1/cluster/diagnosis", "", "admin"},
	{"compare", "GET", "/v1/cluster/comparison", "", "operator"},
	{"incident_clear", "DELETE", "/v1/cluster/incident", "", "operator"},
	{"profile", "GET", "/debug/pprof/goroutine", "", "admin"},
	{"backup", "GET", "/v1/backup", "", "backup"},
	{"token_list", "GET", "/v1/tokens", "", "admin"},
	{"token_create", "POST", "/v1/tokens", `{"name":"scraper","roles":["metrics"]}`, "admin"},
	{"token_revoke", "POST", "/v1/tokens/revoke", `{"names":["shop"]}`, "admin"},
	{"token_confirm", "POST", "/v1/tokens/confirm", `{"all":true}`, "admin"},
	{"whoami", "GET", "/v1/whoami", "", "client gateway operator admin backup support metrics"},
	{"cluster", "GET", "/v1/cluster", "", "client gateway operator admin backup support"},
	{"events", "GET", "/v1/events", "", "client gateway operator admin backup support"},
	{"metrics", "GET", "/metrics", "", "client gateway operator admin backup metrics"},
}

// everything is an API with all endpoints.
type everything struct {
	Config
	keeper *scripted
	admin  *fakeAdmin
}

func newEverything(ring *keyring) everything {
	e := everything{keeper: &scripted{record: running, result: onced.ReserveResult{Record: running}}, admin: &fakeAdmin{backup: backupOf("all", 3)}}
	e.Config = secured(ring, e.keeper, false)
	e.Admin = e.admin
	return e
}

func (e everything) reached() bool { return e.keeper.calls != 0 || e.admin.asked != "" }

// disconnecting is a client that leaves after the first event of a stream.
type disconnecting struct {
	*httptest.ResponseRecorder
	leave context.CancelFunc
}

func (d disconnecting) Flush() {
	if d.Body.Len() > 0 {
		d.leave()
	}
}

// sendWith sends a request with a token.
func sendWith(handler http.Handler, token, method, path, body string, headers ...string) *httptest.ResponseRecorder {
	ctx, leave := context.WithCancel(context.Background())
	defer leave()
	r := httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(body))
	r.Header.Set("Authorization", "Bearer "+token)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	w := httptest.NewRecorder()
	handler.ServeHTTP(disconnecting{w, leave}, r)
	return w
}

// TestEveryRouteHasRoles fails if an endpoint is missing from calls.
func TestEveryRouteHasRoles(t *testing.T) {
	a := &api{Config: newEverything(&keyring{t: t}).withDefaults()}
	for field, value := range reflect.ValueOf(a.Config).Fields() {
		if value.Kind() == reflect.Interface && value.IsNil() && field.Name != "Tracer" {
			t.Errorf("Config.%s is nil, so its endpoints are not tested; set it in newEverything", field.Name)
		}
	}
	rows := map[string]string{}
	for _, c := range calls {
		rows[c.name] = c.method + " " + c.path
	}
	for path, m := range a.routes() {
		for method, e := range m {
			fixed, _, _ := strings.Cut(strings.Replace(path, "{key}", "k", 1), "{")
			if !strings.HasPrefix(rows[e.name], method+" "+fixed) {
				t.Errorf("%s %s has no row with the name %s in calls", method, path, e.name)
			}
			delete(rows, e.name)
		}
	}
	if len(rows) > 0 {
		t.Errorf("these rows have no endpoint: %v", rows)
	}
}

func TestUnconfirmedOrdersAreForStaff(t *testing.T) {
	for role, want := range map[tokens.Roles]int{
		tokens.RoleOperator: 200, tokens.RoleSupport: 200, tokens.RoleGateway: 403, tokens.RoleClient: 403,
	} {
		ring := &keyring{t: t}
		token := ring.add("acme", role, "")
		if w := sendWith(New(newEverything(ring).Config), token, "GET", "/v1/keys?unconfirmed=true", ""); w.Code != want {
			t.Errorf("%s: got %d %s, want %d", role, w.Code, w.Body, want)
		}
	}
}

// TestRoles sends every call with every role and every pair of roles. A refused call must not reach the cluster, and its
// error names the required roles.
func TestRoles(t *testing.T) {
	names := tokens.AnyRole.Names()
	for i, first := range names {
		for _, second := range names[i:] {
			roles, _ := tokens.ParseRoles(first + "," + second)
			ring := &keyring{t: t}
			token := ring.add("acme", roles, "")
			for _, c := range calls {
				e := newEverything(ring)
				w := sendWith(New(e.Config), token, c.method, c.path, c.body)
				if allowed := strings.Fields(c.roles); slices.Contains(allowed, first) || slices.Contains(allowed, second) {
					if w.Code >= 300 {
						t.Errorf("%s with %s: %d %s", c.name, roles, w.Code, w.Body)
					}
					continue
				}
				want := fmt.Sprintf("this call requires the role %s; the token has %s", strings.ReplaceAll(c.roles, " ", " or "), roles)
				checkProblem(t, w, 403, onced.CodeForbidden, want)
				if e.reached() {
					t.Errorf("%s with %s reached the cluster", c.name, roles)
				}
			}
		}
	}
}

// TestSupportTenants verifies on every route that support staff read only their tenant, unless their token has all tenants,
// and that they never write.
func TestSupportTenants(t *testing.T) {
	ring := &keyring{t: t}
	limited, unlimited := ring.add("acme", tokens.RoleSupport, ""), ring.add(tokens.AllTenants, tokens.RoleSupport, "")
	for _, c := range calls {
		allowed := strings.Contains(c.roles, "support")
		if allowed && c.method != "GET" {
			t.Errorf("support staff can call %s %s", c.method, c.path)
		}
		e := newEverything(ring)
		checkProblem(t, sendWith(New(e.Config), limited, c.method, c.path, c.body, TenantHeader, "globex"), 403, onced.CodeForbidden, "limited to the tenant acme")
		all := c.path + map[bool]string{false: "?", true: "&"}[strings.Contains(c.path, "?")] + "all_tenants=true"
		if w := sendWith(New(e.Config), limited, c.method, all, c.body); w.Code != 400 && w.Code != 403 || e.reached() {
			t.Errorf("%s for all tenants: %d %s", c.name, w.Code, w.Body)
		}
		sendWith(New(e.Config), limited, c.method, c.path, c.body)
		if asked := fmt.Sprintf("%#v", e.keeper.request); e.reached() && !strings.Contains(asked, `Tenant:"acme"`) {
			t.Errorf("%s is not limited to the tenant: %s", c.name, asked)
		}
		if w := sendWith(New(e.Config), unlimited, c.method, c.path, c.body, TenantHeader, "globex"); (w.Code == 200) != allowed {
			t.Errorf("%s with a token for all tenants: %d %s", c.name, w.Code, w.Body)
		}
	}
	if w := sendWith(New(newEverything(ring).Config), unlimited, "GET", "/v1/keys?all_tenants=true", ""); w.Code != 200 {
		t.Errorf("listing all tenants: %d %s", w.Code, w.Body)
	}
}

// TestStatusOfLimitedSupport verifies that the status and its stream say nothing about other tenants.
func TestStatusOfLimitedSupport(t *testing.T) {
	ring := &keyring{t: t}
	limited, operator := ring.add("acme", tokens.RoleSupport, ""), ring.add("acme", tokens.RoleOperator, "")
	e := newEverything(ring)
	info := admin.MemberInfo{
		Traffic: &admin.Traffic{Executed: 4711}, Findings: []admin.Finding{{Text: "globex"}},
		Redis:    &redistable.RedisReport{Refused: []redistable.RefusedCommand{{Tenant: "globex"}}},
		Reported: &reports.Reported{Unmatched: []reports.UnmatchedCount{{Request: "POST /globex", Count: 1}}},
	}
	e.Cluster = fixed{status: admin.ClusterStatus{
		NodeID: "n1", Members: []admin.Member{{ID: "n1", MemberInfo: info}}, Hints: []string{"globex"}, Notices: []admin.Notice{{Text: "globex"}},
		UnknownKeys: []admin.UnknownKeys{{Route: "POST /globex", Count: 4711}},
	}}
	for token, want := range map[string]bool{limited: false, operator: true} {
		for _, path := range []string{"/v1/cluster", "/v1/events"} {
			body := sendWith(New(e.Config), token, "GET", path, "").Body.String()
			if !strings.Contains(body, `"health"`) || strings.Contains(body, "globex") != want || strings.Contains(body, "4711") != want {
				t.Errorf("%s, details expected: %v: %s", path, want, body)
			}
		}
	}
}

package httpapi

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/console"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/wire"
)

func (s *scripted) FindAPIToken(context.Context, admin.TokenDigest) (*admin.APIToken, error) {
	return nil, s.err
}

func (s *scripted) ListAPITokens(ctx context.Context) (admin.APITokenList, error) {
	return s.ChangeAPITokens(ctx, admin.APITokenChange{})
}

func (s *scripted) PrivateServices() []string { return nil }

func (s *scripted) ChangeAPITokens(ctx context.Context, change admin.APITokenChange) (admin.APITokenList, error) {
	list := admin.APITokenList{Now: at, Tokens: []admin.APIToken{{Name: "shop", Tenant: "acme", Roles: []string{"client"}, State: admin.APITokenActive}}}
	if t := change.Create; t != nil {
		t.State = admin.APITokenActive
		list.Tokens = append(list.Tokens, *t)
	}
	return list, s.ask(ctx, change)
}

// tokenAPI is an API and its console on a table in memory. Its tokens file has the token root.
type tokenAPI struct {
	t       *testing.T
	now     onced.Instant
	keeper  *fsmtest.Keeper
	auth    *TokenAuth
	handler http.Handler
	log     strings.Builder
	root    string
}

func newTokenAPI(t *testing.T) *tokenAPI {
	ring := &keyring{t: t}
	a := &tokenAPI{t: t, now: at, root: ring.add("default", tokens.FirstOperator, "root")}
	a.keeper = fsmtest.NewKeeper(func() onced.Instant { return a.now })
	cfg := secured(ring, a.keeper, false)
	cfg.Tokens, cfg.Logger, a.auth = a.keeper.APITokens(), textLogger(&a.log), cfg.Authenticator.(*TokenAuth)
	a.auth.UseCluster(cfg.Tokens)
	a.handler = console.New(New(cfg))
	return a
}

// want sends a request such as "GET /v1/keys", and checks the status and a part of the response.
func (a *tokenAPI) want(status int, text, token, request, body string, headers ...string) *httptest.ResponseRecorder {
	a.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	w := sendWith(a.handler, token, method, path, body, headers...)
	if w.Code != status || !strings.Contains(w.Body.String(), text) {
		a.t.Errorf("%s %s: got %d %s, want %d with %q", request, body, w.Code, w.Body, status, text)
	}
	return w
}

func (a *tokenAPI) create(by, body string) string {
	a.t.Helper()
	var created wire.TokenCreated
	if err := json.Unmarshal(a.want(200, `"state":"active"`, by, "POST /v1/tokens", body).Body.Bytes(), &created); err != nil {
		a.t.Fatal(err)
	}
	return created.Token
}

// wantLog checks the lines of the log since the last call. Each of want has the words of one line.
func (a *tokenAPI) wantLog(want ...string) {
	a.t.Helper()
	log := a.log.String()
	a.log.Reset()
	var lines []string
	for line := range strings.Lines(log) {
		if strings.Contains(line, "msg=audit") {
			lines = append(lines, line)
		}
	}
	if len(lines) != len(want) || strings.Contains(log, tokens.Prefix) {
		a.t.Fatalf("want %d lines without a token, got:\n%s", len(want), log)
	}
	for i, words := range want {
		for word := range strings.FieldsSeq(words) {
			if !strings.Contains(lines[i], word) {
				a.t.Errorf("%s is missing from %s", word, lines[i])
			}
		}
	}
}

func TestLifeOfToken(t *testing.T) {
	a := newTokenAPI(t)
	secret := tokens.NewForCluster()
	request := `{"name":"shop","roles":["client"],"tenant":"acme","expires_in":"1h","token":"` + secret + `"}`
	a.want(401, "unknown", secret, "GET /v1/whoami", "")
	a.create(a.root, request)
	a.now = a.now.Add(time.Minute)
	a.want(200, `"expires_at":"2023-11-14T23:13:20.000Z"`, a.root, "POST /v1/tokens", request) // after a lost response
	a.want(200, `{"name":"shop","tenant":"acme","roles":["client"]}`, secret, "GET /v1/whoami", "")
	a.want(400, "exists", a.root, "POST /v1/tokens", `{"name":"shop","roles":["metrics"]}`)
	if list := a.want(200, `"created_by":"root"`, a.root, "GET /v1/tokens", "").Body.String(); strings.Count(list, "shop") != 1 || strings.Contains(list, secret) {
		t.Errorf("the list is %s", list)
	}
	for range 2 {
		a.want(200, `"state":"revoked"`, a.root, "POST /v1/tokens/revoke", `{"names":["shop"],"reason":"leaked"}`)
	}
	a.want(400, "used before", a.root, "POST /v1/tokens", request)
	a.want(400, "revoked", a.root, "POST /v1/tokens/confirm", `{"names":["shop"]}`)
	a.want(401, "revoked", secret, "GET /v1/whoami", "")

	next := a.create(a.root, `{"name":"shop","roles":["client"],"tenant":"acme","expires_in":"1h"}`)
	a.now = a.now.Add(time.Hour - time.Millisecond)
	a.want(200, "shop", next, "GET /v1/whoami", "")
	a.now++
	a.want(401, "expired", next, "GET /v1/whoami", "")
}

func TestInvalidTokenRequests(t *testing.T) {
	a := newTokenAPI(t)
	for body, want := range map[string]string{
		`{"roles":["metrics"]}`:                                     "is not a name",
		`{"name":"a b","roles":["metrics"]}`:                        "is not a name",
		`{"name":"root","roles":["metrics"]}`:                       "tokens file",
		`{"name":"n"}`:                                              "is not a role",
		`{"name":"n","roles":["client"]}`:                           "requires a tenant",
		`{"name":"n","roles":["client","support"],"tenant":"*"}`:    "name one tenant",
		`{"name":"n","roles":["metrics"],"expires_in":"0s"}`:        "at least 1s",
		`{"name":"n","roles":["metrics"],"expires_in":"soon"}`:      "expires_in",
		`{"name":"n","roles":["metrics"],"token":"onced_c_secret"}`: "52 random characters",
		`{"name":"` + a.root + `","roles":["metrics"]}`:             "looks like a token",
	} {
		a.want(400, want, a.root, "POST /v1/tokens", body)
	}
	for names, want := range map[string]string{``: "at least one", `"root"`: "tokens file", `"nobody"`: "no token", `"` + a.root + `"`: "not the token itself"} {
		a.want(400, want, a.root, "POST /v1/tokens/revoke", `{"names":[`+names+`]}`)
	}
	if strings.Contains(a.log.String(), a.root) {
		t.Errorf("the log has a token: %s", &a.log)
	}
}

// TestNoEscalation verifies that nobody can create a token with more rights or a longer life than their own.
func TestNoEscalation(t *testing.T) {
	a := newTokenAPI(t)
	admin := a.create(a.root, `{"name":"admin","roles":["admin"]}`)
	for _, role := range []string{"client", "gateway", "operator", "backup", "support"} {
		a.want(403, "cannot grant "+role, admin, "POST /v1/tokens", `{"name":"n","tenant":"default","roles":["`+role+`"]}`)
	}
	a.create(admin, `{"name":"scraper","roles":["metrics"]}`)

	local := a.create(a.root, `{"name":"local","roles":["admin","support"],"tenant":"acme","expires_in":"2h"}`)
	for fields, want := range map[string]string{
		`,"expires_in":"1h"`: "limited to the tenant", `,"tenant":"globex","expires_in":"1h"`: "limited to the tenant",
		`,"tenant":"acme"`: "last longer", `,"tenant":"acme","expires_in":"3h"`: "last longer",
	} {
		a.want(403, want, local, "POST /v1/tokens", `{"name":"n","roles":["support"]`+fields+`}`)
	}
	a.create(local, `{"name":"n","roles":["support"],"tenant":"acme","expires_in":"1h"}`)
}

func TestLastAdmin(t *testing.T) {
	a := newTokenAPI(t)
	ann := a.create(a.root, `{"name":"ann","roles":["admin"]}`)
	a.create(a.root, `{"name":"bob","roles":["admin"]}`)
	a.auth.Use((&keyring{t: t}).table())
	a.want(400, "would remain", ann, "POST /v1/tokens/revoke", `{"names":["ann","bob"]}`)
	a.want(200, "revoked", ann, "POST /v1/tokens/revoke", `{"names":["bob"]}`)
	a.want(400, "would remain", ann, "POST /v1/tokens/revoke", `{"names":["ann"]}`)
	a.want(200, "revoked", ann, "POST /v1/tokens/revoke", `{"names":["ann"],"force":true}`)
}

func TestTokensAfterRestore(t *testing.T) {
	a := newTokenAPI(t)
	kept, leaked := a.create(a.root, `{"name":"kept","roles":["gateway"]}`), a.create(a.root, `{"name":"leaked","roles":["admin"]}`)
	restore := a.keeper.Save()
	a.want(200, "revoked", a.root, "POST /v1/tokens/revoke", `{"names":["leaked"]}`)
	restore()
	a.log.Reset()
	a.want(503, "suspended", kept, "GET /v1/whoami", "")
	a.want(503, "suspended", leaked, "POST /v1/tokens/confirm", `{"names":["leaked"]}`)
	a.wantLog("who=kept suspended", "who=leaked suspended")
	a.want(403, "cannot grant", a.create(a.root, `{"name":"admin","roles":["admin"]}`), "POST /v1/tokens/confirm", `{"all":true}`)
	a.want(200, "revoked", a.root, "POST /v1/tokens/revoke", `{"names":["leaked"]}`)
	a.want(200, `"name":"kept"`, a.root, "POST /v1/tokens/confirm", `{"all":true}`)
	a.want(200, "kept", kept, "GET /v1/whoami", "")
	a.want(401, "revoked", leaked, "GET /v1/whoami", "")
}

// TestRevocationDuringWait verifies that a call that waits for a response does not outlast its token.
func TestRevocationDuringWait(t *testing.T) {
	for path, body := range map[string]string{"GET /v1/keys/k?wait=1s": "", "POST /v1/keys/k/reserve": `{"fingerprint":"f","wait":"1s"}`} {
		ring := &keyring{t: t}
		token := ring.add("acme", tokens.RoleClient, "")
		keeper := &scripted{record: completed, result: onced.ReserveResult{Replayed: true, Record: completed}}
		cfg := secured(ring, keeper, false)
		keeper.block = func(context.Context) { cfg.Authenticator.(*TokenAuth).Use((&keyring{t: t}).table()) }
		(&tokenAPI{t: t, handler: New(cfg)}).want(401, "unknown", token, path, body)
	}
}

func TestAuditLog(t *testing.T) {
	a := newTokenAPI(t)
	shop, bob := a.create(a.root, `{"name":"shop","roles":["client"],"tenant":"acme"}`), a.create(a.root, `{"name":"bob","roles":["support"]}`)
	a.wantLog("who=root remote=192.0.2.1:1234 verb=token_create name=shop tenant=acme roles=client expires=never outcome=ok via=api", "name=bob tenant=*")

	const reserve, batch = `{"fingerprint":"f"}`, `{"operations":[{"op":"reserve","key":"k","fingerprint":"f","tenant":"acme"}]}`
	a.want(201, "", shop, "POST /v1/keys/k/reserve", reserve)
	a.want(200, "in_progress", bob, "GET /v1/keys/k", "", TenantHeader, "acme")
	a.want(200, "", shop, "POST /v1/keys/k/complete", `{"token":1,"response":{"status":200,"body":"4111"}}`)
	a.want(200, "4111", shop, "GET /v1/keys/k", "")
	a.want(200, "4111", shop, "POST /v1/keys/k/reserve", reserve)
	if w := a.want(200, "completed", bob, "GET /v1/keys", "", TenantHeader, "acme"); strings.Contains(w.Body.String(), "4111") {
		t.Error("the list returns the response")
	}
	a.wantLog()

	a.want(200, "4111", bob, "GET /v1/keys/k", "", TenantHeader, "acme", "X-Forwarded-For", "198.51.100.7")
	a.want(200, "4111", a.root, "POST /v1/keys/k/reserve", reserve, TenantHeader, "acme")
	a.want(200, "4111", a.root, "POST /v1/batch", batch)
	a.wantLog("who=bob verb=read call=get tenant=acme key=k via=api forwarded_for=198.51.100.7", "who=root verb=read call=reserve", "who=root verb=read tenant=acme")

	a.want(200, "bob", "", "POST /ui/session", `{"token":"`+bob+`"}`)
	a.want(401, "", "", "POST /ui/session", `{"token":"`+tokens.NewForCluster()+`"}`)
	for range 3 {
		a.want(200, "4111", bob, "GET /ui/v1/keys/k", "", TenantHeader, "acme")
	}
	a.wantLog("who=bob verb=sign_in outcome=ok via=console", "verb=sign_in outcome=unauthenticated via=console", "who=bob verb=read key=k via=console")

	a.want(404, "", a.root, "DELETE /v1/keys/k?scope=POST+/pay/secret", "", TenantHeader, "acme")
	a.wantLog("verb=forget key_digest=" + onced.ID{Tenant: "acme", Scope: "POST /pay/secret", Key: "k"}.Digest())

	a.want(403, "", bob, "DELETE /v1/keys/k", "")
	a.want(403, "", shop, "GET /v1/keys/k", "", TenantHeader, shop)
	a.want(200, "forbidden", shop, "POST /v1/batch", strings.Replace(batch, "acme", "globex", 1))
	a.want(200, "", a.root, "POST /v1/tokens/revoke", `{"names":["bob"],"reason":"left"}`)
	a.want(401, "", bob, "GET /ui/v1/keys/k", "")
	a.wantLog("who=bob verb=forget outcome=forbidden path=/v1/keys/k", "who=shop outcome=forbidden [token]", "who=shop verb=batch outcome=forbidden globex",
		"who=root verb=token_revoke name=bob reason=left", "who=bob outcome=unauthenticated revoked via=console")
}

func TestDefaultTenant(t *testing.T) {
	a := newTokenAPI(t)
	token := a.create(a.root, `{"name":"edge","roles":["gateway"],"default_tenant":"shop"}`)
	a.wantLog("token_create tenant=* default_tenant=shop")
	a.want(200, `"tenant":"shop"`, token, "GET /v1/whoami", "")
	a.want(200, `"tenant":"acme"`, token, "GET /v1/whoami", "", TenantHeader, "acme")
	for fields, refusal := range map[string]string{
		`["client"],"default_tenant":"shop"`:                  "use --tenant instead",
		`["gateway"],"default_tenant":"shop","tenant":"shop"`: "cannot be limited to one",
		`["gateway"],"default_tenant":"a b"`:                  "tenant",
		`["gateway","support"],"default_tenant":"*"`:          "tenant",
	} {
		a.want(400, refusal, a.root, "POST /v1/tokens", `{"name":"other","roles":`+fields+`}`)
	}
}

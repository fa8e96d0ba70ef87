package httpapi

import (
	"fmt"
	"io"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/tokens"
)

// textLogger returns a logger that writes to w.
func textLogger(w io.Writer) *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// TestTenantIsolation verifies that two tenants with the same keys never see each other's data in
// responses, logs, or metrics.
func TestTenantIsolation(t *testing.T) {
	ring := &keyring{t: t}
	type side struct{ tenant, token, secret string }
	sides := []side{{"acme", ring.add("acme", tokens.RoleOperator, ""), "acme-secret"}, {"globex", ring.add("globex", tokens.RoleOperator, ""), "globex-secret"}}
	cfg := secured(ring, fsmtest.NewKeeper(func() onced.Instant { return at }), false)
	log := &strings.Builder{}
	cfg.Logger = textLogger(log)
	handler := New(cfg)
	send := func(s side, method, path, body string) string {
		r := httptest.NewRequest(method, path, strings.NewReader(body))
		r.Header.Set("Authorization", "Bearer "+s.token)
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		return fmt.Sprintf("%d %s", w.Code, w.Body)
	}
	told := map[string]string{} // to each tenant, everything
	fencing := map[string]int{"acme": 1, "globex": 2}
	say := func(s side, want, method, path, body string) {
		t.Helper()
		answer := send(s, method, path, body)
		told[s.tenant] += answer + "\n"
		if !strings.HasPrefix(answer, want) {
			t.Errorf("%s %s of %s: %s, want %s", method, path, s.tenant, answer, want)
		}
	}
	for _, scope := range []string{"", "?scope=s"} {
		path := "/v1/keys/one-key"
		for _, s := range sides {
			say(s, "201", "POST", path+"/reserve"+scope, fmt.Sprintf(`{"fingerprint":"%s","owner":"%s"}`, s.secret, s.secret))
		}
		for i, s := range sides {
			other := fencing[sides[1-i].tenant]
			say(s, "409", "POST", path+"/complete"+scope, fmt.Sprintf(`{"token":%d,"response":{"status":200}}`, other))
			say(s, "409", "POST", path+"/renew"+scope, fmt.Sprintf(`{"token":%d}`, other))
			say(s, "409", "POST", path+"/release"+scope, fmt.Sprintf(`{"token":%d}`, other))
			say(s, "200", "POST", path+"/release"+scope, fmt.Sprintf(`{"owner":"%s"}`, sides[1-i].secret))
			say(s, "200", "POST", "/v1/batch", batchOf(fmt.Sprintf(`{"op":"renew","key":"one-key","token":%d}`, other)))
		}
		for _, s := range sides {
			say(s, "200", "POST", path+"/renew"+scope, fmt.Sprintf(`{"token":%d}`, fencing[s.tenant]))
			say(s, "200", "POST", path+"/complete"+scope, fmt.Sprintf(`{"token":%d,"response":{"status":200,"body":"%s"}}`, fencing[s.tenant], s.secret))
			fencing[s.tenant] += 2
		}
		for _, s := range sides {
			say(s, "200", "GET", path+scope, "")
			say(s, "200", "GET", "/v1/keys"+scope, "")
			say(s, "200", "POST", path+"/reserve"+scope, fmt.Sprintf(`{"fingerprint":"%s"}`, s.secret))
		}
	}
	say(sides[0], "204", "DELETE", "/v1/keys/one-key", "")
	say(sides[0], "404", "GET", "/v1/keys/one-key", "")
	say(sides[1], "200", "GET", "/v1/keys/one-key", "")
	for _, s := range sides {
		say(s, "200", "GET", "/metrics", "")
	}
	if strings.Contains(told["acme"], "globex") || strings.Contains(told["globex"], "acme") {
		t.Errorf("the tenants see each other:\n%s\n\n%s", told["acme"], told["globex"])
	}
	digests := map[string]map[string]bool{"acme": {}, "globex": {}}
	for line := range strings.Lines(log.String()) {
		if strings.Contains(line, "acme") && strings.Contains(line, "globex") {
			t.Errorf("a log line contains both tenants: %s", line)
		}
		if strings.Contains(line, "one-key") && !strings.Contains(line, "msg=audit") {
			t.Errorf("the log contains a key: %s", line)
		}
		if _, digest, ok := strings.Cut(line, "key_digest="); ok {
			for tenant, seen := range digests {
				if strings.Contains(line, "tenant="+tenant) {
					seen[digest[:16]] = true
				}
			}
		}
	}
	for digest := range digests["acme"] {
		if digests["globex"][digest] {
			t.Errorf("two tenants have the same digest: %s", digest)
		}
	}
	if len(digests["acme"]) != 2 || len(digests["globex"]) != 2 {
		t.Errorf("digests %v, want one for each scope", digests)
	}
}

// TestKeysAreNotLogged verifies that only the audit log contains keys.
func TestKeysAreNotLogged(t *testing.T) {
	log := &strings.Builder{}
	cfg := config(&scripted{err: onced.Problemf(onced.CodeUnavailable, "no leader"), record: running})
	cfg.Logger = textLogger(log)
	for _, r := range []struct{ method, path, body string }{
		{"POST", "/v1/keys/private/reserve", `{"fingerprint":""}`},
		{"POST", "/v1/keys/private/reserve", `{`},
		{"POST", "/v1/keys/private/reserve/", ``},
		{"POST", "/v1/keys/private/more", ``},
		{"POST", "//v1/keys/private/reserve", ``},
		{"PUT", "/v1/keys/private", ``},
		{"GET", "/v1/keys/private%00", ``},
		{"GET", "/v1/keys?prefix=private", ``},
		{"GET", "/problems/private", ``},
		{"GET", "/private", ``},
		{"POST", "/v1/batch", batchOf(`{"op":"renew","key":"private","token":1}`)},
	} {
		do(cfg, r.method, r.path, r.body)
	}
	if log.Len() == 0 || strings.Contains(log.String(), "private") {
		t.Error(log)
	}
}

// TestInternalRecordsWithoutLimits verifies that the limits of a tenant do not apply to the internal records of gateways,
// and that a client cannot avoid its limits in this way.
func TestInternalRecordsWithoutLimits(t *testing.T) {
	ring := &keyring{t: t}
	gateway, client := ring.add("acme", tokens.RoleGateway, ""), ring.add("acme", tokens.RoleClient, "")
	keeper := fsmtest.NewKeeper(func() onced.Instant { return at })
	cfg := secured(ring, intake.LimitedKeeper(keeper, intake.LimitsConfig{Rate: 0.01, Burst: 1, MaxKeys: 1}), false)
	cfg.Internal = keeper
	handler := New(cfg)
	for i, c := range []struct {
		token, scope string
		status       int
	}{{client, "", 201}, {client, protect.InternalScope, 429}, {gateway, protect.InternalScope, 201}, {gateway, "", 429}} {
		r := httptest.NewRequest("POST", fmt.Sprintf("/v1/keys/k%d/reserve?scope=%s", i, c.scope), strings.NewReader(`{"fingerprint":""}`))
		r.Header.Set("Authorization", "Bearer "+c.token)
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		if w.Code != c.status {
			t.Errorf("call %d: %d %s, want %d", i, w.Code, w.Body, c.status)
		}
	}
}

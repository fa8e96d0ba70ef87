package client_test

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/lab/certtest"
	"github.com/onced/onced/lab/testenv"
)

// TestReady verifies that one ready node is sufficient, and that Ready respects its timeout.
func TestReady(t *testing.T) {
	for _, c := range []struct {
		name string
		acts map[string]act
		code onced.Code
		said string
		took time.Duration
	}{
		{"all", nil, "", "", 0},
		{"one", map[string]act{"n1": refuse, "n2": hang}, "", "", 0},
		{"none", map[string]act{"n1": refuse, "n2": shed, "n3": refuse}, onced.CodeUnavailable, "http://n2:1: no leader", 0},
		{"silence", map[string]act{"n1": hang, "n2": hang, "n3": hang}, onced.CodeUnavailable, "http://n3:1", 2 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				n := newNetwork(byHost(c.acts))
				cl := newClient(t, n)
				start := time.Now()
				err := cl.Ready(t.Context(), true)
				wantCode(t, err, c.code)
				if took := time.Since(start); took != c.took || err != nil && !strings.Contains(err.Error(), c.said) {
					t.Errorf("%v after %s", err, took)
				}
				finish(t, cl, n)
			})
		})
	}
}

// TestReadyCredentials verifies the result of Ready for different tokens, and that a token can be replaced.
func TestReadyCredentials(t *testing.T) {
	var lines []string
	add := func(role tokens.Roles) string {
		token, line, err := tokens.New("acme", role, "")
		if err != nil {
			t.Fatal(err)
		}
		lines = append(lines, line)
		return token
	}
	own, every := add(tokens.RoleClient), add(tokens.RoleGateway)
	table, err := tokens.Parse([]byte(strings.Join(lines, "\n")))
	if err != nil {
		t.Fatal(err)
	}
	n := newNetwork(always(deliver))
	n.handler = httpapi.New(httpapi.Config{Keeper: n.keeper, Cluster: oneCluster{}, Authenticator: httpapi.NewTokenAuth(table)})
	c := newClient(t, n)
	defer finish(t, c, n)
	for _, tc := range []struct {
		token string
		every bool
		code  onced.Code
	}{
		{"", false, onced.CodeUnauthenticated},
		{"stranger", true, onced.CodeUnauthenticated},
		{own, false, ""}, {own, true, onced.CodeForbidden},
		{every, false, ""}, {every, true, ""},
	} {
		if err := c.UseToken(tc.token); err != nil {
			t.Fatal(err)
		}
		wantCode(t, c.Ready(t.Context(), tc.every), tc.code)
	}
	if err := c.UseToken("a b"); err == nil || !strings.Contains(err.Error(), "token") {
		t.Errorf("a token with a space: %v", err)
	}
	wantCode(t, c.Ready(t.Context(), true), "")
}

// TestUntrustedCertificate verifies that nothing is sent to a node whose certificate is not trusted.
func TestUntrustedCertificate(t *testing.T) {
	n := newNetwork(always(deliver))
	var requests atomic.Int64
	untrusted := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	untrusted.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug) // the handshakes are expected to fail
	untrusted.StartTLS()
	defer untrusted.Close()
	good := httptest.NewServer(n.handler)
	defer good.Close()
	c, err := client.New(client.Config{Nodes: []string{untrusted.URL, good.URL}, RootCAs: certtest.New(t).Pool()})
	if err != nil {
		t.Fatal(err)
	}
	defer finish(t, c, n)
	// The call is only repeated if nothing was sent.
	wantCode(t, c.Forget(within(t, 10*time.Second), onced.ForgetRequest{ID: keyOf("none")}), onced.CodeKeyNotFound)
	if requests.Load() != 0 {
		t.Errorf("the untrusted node got %d requests", requests.Load())
	}
}

func TestParseNodes(t *testing.T) {
	nodes, err := remote.ParseNodes("http://n1:1/, https://n2")
	if err != nil || len(nodes) != 2 || nodes[0] != "http://n1:1" || nodes[1] != "https://n2" {
		t.Errorf("%q, %v", nodes, err)
	}
	if _, err := remote.ParseNodes("http://n1:1,"); err == nil || !strings.Contains(err.Error(), "expected http://HOST:PORT") {
		t.Errorf("%v", err)
	}
}

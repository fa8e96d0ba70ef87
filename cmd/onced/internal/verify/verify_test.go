package verify

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/gateway/routes"
)

// shop is a service with a correct lookup. Its third charge, which is cut, waits for the disconnect.
type shop struct {
	forgets bool // the third charge succeeds without a record

	mu      sync.Mutex
	charges int
	bodies  map[string]string
}

func (s *shop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	if r.URL.Path == "/whoami" {
		fmt.Fprintf(w, `{"id":%q}`, r.Header.Get("X-Account"))
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	id := r.Header.Get("X-Account") + " " + cmp.Or(r.URL.Query().Get("key"), r.Header.Get("Idempotency-Key"))
	if r.Method == http.MethodPost {
		if s.charges++; s.charges == 3 {
			<-r.Context().Done()
		}
		body := fmt.Sprintf(`{"id":%d}`, s.charges)
		if s.charges != 3 || !s.forgets {
			s.bodies[id] = body
		}
		w.Header().Set("Content-Type", "application/json")
		io.WriteString(w, body)
		return
	}
	if s.bodies[id] == "" {
		w.Header().Set("Onced-Outcome", "not-executed")
		w.WriteHeader(http.StatusNotFound)
	}
	io.WriteString(w, s.bodies[id])
}

// TestRun tests installations that differ from the Express example, which cmd/onced tests.
func TestRun(t *testing.T) {
	for _, c := range []struct {
		name, protocol, key, body, tenant string
		route                             routes.Route
		forgets                           bool
		want                              string // the checks that do not pass
	}{
		{name: "stripe", route: routes.Route{Contract: "stripe"}, body: "amount=1"},
		{name: "ietf", route: routes.Route{Contract: "ietf", KeyPattern: `"o-[0-9]+"`}, key: `"o-{number}"`},
		{name: "acp", route: routes.Route{Contract: "acp"}, key: "fixed", body: `{"amount":1.0}`},
		{name: "realtime", route: routes.Route{Contract: "realtime", OnUnknown: "retry"}, body: "{}",
			want: "options warning, lookup before skipped, same lookup skipped, lookup after skipped, lookup account skipped, cut connection skipped"},
		{name: "key in the body", route: routes.Route{KeyFrom: []routes.KeySource{{"body:/id"}}}, body: `{"id":{number},"amount":5}`},
		{name: "omit_response", route: routes.Route{OmitResponse: true}, body: "{}"},
		{name: "authorize", tenant: "authorize:body:/id", route: routes.Route{Authorize: "GET /whoami"}, body: "{}"},
		{name: "large body", body: strings.Repeat("x", 100_000)},
		{name: "TLS", protocol: "https", body: "{}"},
		{name: "h2c", protocol: "h2c", body: "{}"},
		{name: "body ignored", route: routes.Route{Fingerprint: routes.Fingerprint{Body: "none"}}, body: "a=1", want: "changed body error"},
		{name: "cut operation forgotten", route: routes.Route{ProbeAfter: "0s"}, forgets: true, want: "cut connection error"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := &shop{forgets: c.forgets, bodies: map[string]string{}}
			service := httptest.NewUnstartedServer(s)
			service.Config.Protocols = new(http.Protocols)
			service.Config.Protocols.SetHTTP1(true)
			service.Config.Protocols.SetUnencryptedHTTP2(true)
			defer service.Close()
			c.route.Match, c.route.Probe, c.route.OnUnknown = "POST /charge", "GET /charges?key={key}", cmp.Or(c.route.OnUnknown, "probe")
			c.route.ProbeByAccount = c.route.OnUnknown == "probe"
			config := routes.Config{Service: "shop", Tenant: cmp.Or(c.tenant, "header:X-Account"), Routes: []routes.Route{c.route}}
			if c.protocol == "https" {
				service.StartTLS()
				config.UpstreamCA = writeCertificate(t, service.Certificate())
			} else {
				service.Start()
			}
			config.Upstream = cmp.Or(c.protocol, "http") + "://" + service.Listener.Addr().String()
			sample := Sample{Method: "POST", URL: startGateway(t, config) + "/charge", Header: http.Header{"X-Account": {"a"}, "Content-Type": {"application/json"}}, Body: c.body}
			if c.key != "" {
				sample.Header.Set("Idempotency-Key", c.key)
			}
			settings, err := routes.Compile(config, nil)
			if err != nil {
				t.Fatal(err)
			}
			plan, err := NewPlan(Options{File: File{&config, settings}, Sample: sample, OtherHeader: http.Header{"X-Account": {"b"}}, Watch: time.Second})
			if err != nil {
				t.Fatal(err)
			}
			var failed []string
			plan.Run(t.Context(), Observer{Waiting: func(string, time.Duration, time.Duration) {}, Checked: func(c Check) {
				if t.Log(c); c.Level != OK {
					failed = append(failed, c.Name+" "+string(c.Level))
				}
			}})
			s.mu.Lock()
			defer s.mu.Unlock()
			announced := fmt.Sprintf(" %d real operations", s.charges)
			if got := strings.Join(failed, ", "); got != c.want || !strings.Contains(plan.Effects()[0], announced) {
				t.Errorf("got %q, want %q; %d charges after %q", got, c.want, s.charges, plan.Effects()[0])
			}
		})
	}
}

func writeCertificate(t *testing.T, c *x509.Certificate) string {
	path := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func startGateway(t *testing.T, config routes.Config) (url string) {
	now := func() onced.Instant { return onced.InstantOf(time.Now()) }
	g, err := gateway.New(config, gateway.Deps{Keeper: fsmtest.NewKeeper(now), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(g)
	t.Cleanup(func() {
		server.Close()
		g.Drain(context.Background())
	})
	return server.URL
}

func TestChanges(t *testing.T) {
	for body, want := range map[string][]string{
		`{"a\n": "é\"", "b": [1.0 , true, null, {"c":-20}]}`: {
			"/a\n " + `{"a\n": "é\"x", "b": [1.0 , true, null, {"c":-20}]}`,
			`/b/0 {"a\n": "é\"", "b": [2 , true, null, {"c":-20}]}`,
			`/b/1 {"a\n": "é\"", "b": [1.0 , false, null, {"c":-20}]}`,
			`/b/3/c {"a\n": "é\"", "b": [1.0 , true, null, {"c":1}]}`,
		},
		"":                           {"the body 0"},
		"--b\r\n\r\n12\r\n--b--\r\n": {"the body --b\r\n\r\n120\r\n--b--\r\n"},
	} {
		var got []string
		for _, c := range changes([]byte(body)) {
			got = append(got, c.place+" "+string(c.body))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q: got %q", body, got)
		}
	}
}

func TestAdviceForAMissingRouteKeepsPlaceholders(t *testing.T) {
	config := routes.Config{Upstream: "http://127.0.0.1:1", Tenant: "single"}
	settings, err := routes.Compile(config, nil)
	if err != nil {
		t.Fatal(err)
	}
	p, err := NewPlan(Options{File: File{&config, settings}, Sample: Sample{Method: "POST", URL: "http://127.0.0.1:2/{order}/pay"}})
	if err != nil || !strings.Contains(p.unprotected.Fix, "match: POST /{order}/pay,") {
		t.Fatalf("got %+v and %v", p, err)
	}
}

package gateway

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
)

// loginService accepts the tokens acme-1, acme-2, and other-1, whose accounts are acme and other. Only acme-1 passes /admin.
type loginService struct {
	mu      sync.Mutex
	revoked map[string]bool
	runs    int
	asked   []http.Header    // the calls of /whoami that have a token
	whoami  http.HandlerFunc // replaces /whoami unless it is nil
	running func()           // is called during an operation unless it is nil
}

const revokedBody = `{"error":"invalid_token"}`

func (s *loginService) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	token := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	account, _, valid := strings.Cut(token, "-")
	s.mu.Lock()
	if r.URL.Path == "/whoami" && token != "" {
		s.asked = append(s.asked, r.Header)
	}
	if valid = valid && !s.revoked[token]; valid && r.Method == http.MethodPost {
		s.runs++
	}
	runs, whoami, running := s.runs, s.whoami, s.running
	s.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	switch {
	case r.URL.Path == "/whoami" && whoami != nil:
		whoami(w, r)
	case !valid:
		w.Header().Set("WWW-Authenticate", `Bearer error="invalid_token"`)
		w.WriteHeader(http.StatusUnauthorized)
		io.WriteString(w, revokedBody)
	case r.URL.Path == "/admin" && token != "acme-1":
		w.WriteHeader(http.StatusForbidden)
	case strings.HasPrefix(r.URL.Path, "/charges/") && r.URL.Path != "/charges/k":
		w.Header().Set("Onced-Outcome", "not-executed")
		w.WriteHeader(http.StatusNotFound)
	case r.Method == http.MethodGet:
		w.Header().Set("X-User", account)
		fmt.Fprintf(w, `{"id":%q}`, account)
	default:
		if running != nil {
			running()
		}
		w.WriteHeader(http.StatusCreated)
		fmt.Fprintf(w, `{"charge":%d}`, runs)
	}
}

func (s *loginService) with(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

func (s *loginService) revoke(token string) { s.with(func() { s.revoked[token] = true }) }

func (s *loginService) expect(t *testing.T, runs int) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.runs != runs {
		t.Fatalf("the service ran %d operations, want %d", s.runs, runs)
	}
}

// startAuthorizing starts a gateway that has no cache unless c sets one.
func startAuthorizing(t *testing.T, c Config, d Deps) (*testGateway, *loginService) {
	s := &loginService{revoked: map[string]bool{}}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	if c.Upstream = server.URL; c.AuthorizeCache == "" {
		c.AuthorizeCache = "0s"
	}
	return startGatewayWith(t, nil, c, d), s
}

func as(token string) string { return "Authorization: Bearer " + token }

func statusAs(token, key string) string {
	return "GET /.onced/operations/" + key + " HTTP/1.1\r\nHost: pay.example\r\nX-Account: acme\r\n" + as(token) + "\r\nX-Request-Id: r\r\n\r\n"
}

// expectSame fails the test unless two requests get the same response with this status.
func (gw *testGateway) expectSame(status int, used, unused string) reply {
	gw.t.Helper()
	a, b := gw.send(used).expect(gw.t, status, ""), gw.send(unused)
	a.header.Del("Date")
	b.header.Del("Date")
	if a.status != b.status || a.body != b.body || fmt.Sprint(a.header) != fmt.Sprint(b.header) {
		gw.t.Errorf("the responses show that the key exists:\n%v\n%v", a, b)
	}
	return a
}

func TestRevokedCallerLearnsNothing(t *testing.T) {
	gw, s := startAuthorizing(t, Config{Tenant: "header:X-Account", Authorize: "GET /whoami", Routes: []Route{
		{Match: "POST /charge"},
		{Match: "POST /orders/{order}/pay", Labels: map[string]string{"order": "path:order"}, OncePer: &Guard{Label: "order"}},
		{Match: "POST /graphql", Key: "optional", KeyFrom: []routes.KeySource{{"body:/variables/key"}}},
		{Match: "POST /form", KeyFrom: []routes.KeySource{{"form:key"}}},
	}}, Deps{})
	token, id := as("acme-1"), "X-Request-Id: r"
	form := []string{token, id, "Content-Type: application/x-www-form-urlencoded", "Sec-Fetch-Mode: navigate"}
	requests := map[string]func(key string) string{
		"replay":  func(key string) string { return charge(key, "x", token, id) },
		"guard":   func(key string) string { return post("/orders/"+key+"/pay", "pay-"+key, "x", token, id) },
		"graphql": func(key string) string { return post("/graphql", "", `{"variables":{"key":"`+key+`"}}`, token, id) },
		"form":    func(key string) string { return post("/form", "", "key="+key, form...) },
	}
	for _, request := range requests {
		gw.send(request("used")).expect(t, 201, "").replayed(t, "false")
		gw.send(request("used")).expect(t, 201, "").replayed(t, "true")
	}
	requests["conflict"] = func(key string) string { return charge(key, "y", token, id) }
	requests["async"] = func(key string) string { return charge(key, "x", token, id, "Prefer: respond-async") }
	requests["guard"] = func(key string) string { return post("/orders/"+key+"/pay", "second", "x", token, id) }
	requests["status"] = func(key string) string { return statusAs("acme-1", key) }
	s.revoke("acme-1")
	gw.keeper.hook(&gw.keeper.after, func() error { t.Error("a revoked caller has reached the cluster"); return nil })
	for name, request := range requests {
		r := gw.expectSame(401, request("used"), request("unused"))
		want := revokedBody
		if name == "form" {
			want = "Please sign in"
		}
		if !strings.Contains(r.body, want) || r.header.Get("WWW-Authenticate") == "" || r.header.Get("Cache-Control") != "no-store" {
			t.Errorf("%s: got %v", name, r)
		}
	}
	gw.keeper.hook(&gw.keeper.after, nil)
	gw.send(charge("used", "x", as("acme-2"))).expect(t, 201, "").replayed(t, "true")
	s.expect(t, 4)
}

func TestRevocationWhileWaiting(t *testing.T) {
	gw, s := startAuthorizing(t, Config{Tenant: "header:X-Account", Authorize: "GET /whoami", Routes: []Route{{Match: "POST /charge", Wait: "15s"}}}, Deps{})
	started, proceed, waiting := make(chan struct{}), make(chan struct{}), make(chan struct{}, 10)
	s.with(func() { s.running = func() { close(started); <-proceed } })
	first := gw.dial(charge("k", "x", as("acme-1")))
	<-started
	gw.keeper.hook(&gw.keeper.reserve, func() error { waiting <- struct{}{}; return nil })
	gw.keeper.hook(&gw.keeper.get, func() error { waiting <- struct{}{}; return nil })
	duplicate := gw.dial(charge("k", "x", as("acme-2")))
	<-waiting
	status := gw.dial(statusAs("acme-2", "k?wait=15s"))
	<-waiting
	s.revoke("acme-2")
	close(proceed)
	gw.read(first).expect(t, 201, "")
	gw.read(duplicate).expect(t, 401, "")
	gw.read(status).expect(t, 401, "")
}

func TestUnconfirmedCallerReservesNothing(t *testing.T) {
	status := func(code int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
	}
	for name, c := range map[string]struct {
		whoami         http.HandlerFunc
		tenant, reason string
	}{
		"failing":    {status(500), "single", "status 500"},
		"missing":    {status(404), "single", "status 404"},
		"limited":    {status(429), "single", "status 429"},
		"odd":        {status(202), "single", "status 202"},
		"login page": {http.RedirectHandler("/login", http.StatusFound).ServeHTTP, "single", "login page"},
		"down":       {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, "single", "EOF"},
		"open":       {status(200), "single", "would also accept revoked credentials"},
		"guest":      {func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, `{"id":"guest"}`) }, "authorize:body:/id", "would also accept"},
		"no account": {status(200), "authorize:header:X-User", "0 X-User headers"},
	} {
		t.Run(name, func(t *testing.T) {
			log := newLogBuffer()
			config := Config{Tenant: c.tenant, Routes: []Route{{Match: "POST /charge", Authorize: "GET /whoami"}}}
			gw, s := startAuthorizing(t, config, Deps{Logger: slog.New(slog.NewTextHandler(log, nil))})
			s.with(func() { s.whoami = c.whoami })
			gw.keeper.hook(&gw.keeper.after, func() error { t.Error("the request has reached the cluster"); return nil })
			r := gw.send(charge("k", "x", as("acme-1"))).expect(t, 503, onced.CodeUnavailable)
			if !strings.Contains(r.body, `"retry":"same_key"`) || r.header.Get("Retry-After") == "" {
				t.Errorf("got %v", r)
			}
			if !strings.Contains(log.String(), c.reason) || strings.Contains(log.String(), "acme-1") {
				t.Errorf("the log lacks %q, or has the token:\n%s", c.reason, log)
			}
			s.expect(t, 0)
			gw.keeper.hook(&gw.keeper.after, nil)
			s.with(func() { s.whoami = nil })
			gw.send(charge("k", "x", as("acme-1"))).expect(t, 201, "").replayed(t, "false")
		})
	}
}

// TestOpenVirtualHost verifies that a revoked caller gets no replay through another Host, which the fingerprint ignores.
func TestBrokenEndpointIsAFinding(t *testing.T) {
	board := logs.NewFindings(slog.New(slog.DiscardHandler))
	config := Config{Tenant: "single", Routes: []Route{{Match: "POST /charge", Authorize: "GET /whoami"}}}
	gw, s := startAuthorizing(t, config, Deps{Report: board.Set})
	s.with(func() { s.whoami = http.RedirectHandler("/login", http.StatusFound).ServeHTTP })
	for range authorizeFailures {
		if got := board.List(); len(got) != 0 {
			t.Fatalf("got %v too early", got)
		}
		gw.send(charge("k", "x", as("acme-1"))).expect(t, 503, onced.CodeUnavailable)
	}
	if got := board.List(); len(got) != 1 || got[0].Kind != admin.FindingAuthorize || !strings.Contains(got[0].Text, "login page") {
		t.Fatalf("got the findings %v", got)
	}
	s.with(func() { s.whoami = nil })
	gw.send(charge("k", "x", as("acme-1"))).expect(t, 201, "")
	if got := board.List(); len(got) != 0 {
		t.Errorf("got %v after the repair", got)
	}
}

func TestOpenVirtualHost(t *testing.T) {
	gw, s := startAuthorizing(t, Config{Tenant: "authorization", Authorize: "GET /whoami", Routes: []Route{{Match: "POST /charge"}}}, Deps{})
	request := charge("k", "x", as("acme-1"))
	gw.send(request).expect(t, 201, "")
	s.with(func() {
		s.whoami = func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("X-Forwarded-Host") == "pay.example" {
				w.WriteHeader(http.StatusUnauthorized)
			}
		}
	})
	gw.send(request).expect(t, 401, "")
	gw.send(strings.Replace(request, "pay.example", "www.example", 1)).expect(t, 503, onced.CodeUnavailable)
	gw.send(charge("k", "x", as("acme-1"), "X-Forwarded-Host: www.example")).expect(t, 503, onced.CodeUnavailable)
}

func TestServiceNamesAccount(t *testing.T) {
	for _, tenant := range []string{"authorize:body:/id", "authorize:header:X-User"} {
		gw, s := startAuthorizing(t, Config{Tenant: tenant, Authorize: "GET /whoami", Routes: []Route{
			{Match: "POST /charge"},
			{Match: "POST /orders/{order}/pay", Labels: map[string]string{"order": "path:order"}, OncePer: &Guard{Label: "order"}},
			{Match: "POST /graphql", Key: "optional", KeyFrom: []routes.KeySource{{"body:/key"}}},
		}}, Deps{})
		gw.send(charge("k", "x", as("acme-1"))).expect(t, 201, "").replayed(t, "false")
		gw.send(post("/orders/7/pay", "a", "x", as("acme-1"))).expect(t, 201, "")
		gw.send(post("/graphql", "", `{"key":1}`, as("acme-1"))).expect(t, 201, "")
		s.revoke("acme-1")
		gw.send(charge("k", "x", as("acme-2"))).expect(t, 201, "").replayed(t, "true")
		gw.send(statusAs("acme-2", "k")).expect(t, 201, "").replayed(t, "true")
		gw.send(post("/orders/7/pay", "b", "x", as("acme-2"))).expect(t, 409, onced.CodeGuardDone)
		gw.send(post("/graphql", "", `{"key":1}`, as("acme-2"))).expect(t, 201, "").replayed(t, "true")
		gw.send(statusAs("other-1", "k")).expect(t, 404, onced.CodeKeyNotFound)
		gw.send(charge("k", "x", as("other-1"))).expect(t, 201, "").replayed(t, "false")
		if s.expect(t, 4); gw.record("k").State != onced.StateCompleted {
			t.Errorf("%s: the tenant is not the account", tenant)
		}
		if err := gw.g.Drain(t.Context()); err != nil || gw.g.bodies.Used() != 0 {
			t.Errorf("%s: the memory of bodies is %v (error: %v)", tenant, gw.g.bodies.Used(), err)
		}
	}
}

func TestClientCannotNameAccount(t *testing.T) {
	gw, s := startAuthorizing(t, Config{Tenant: "authorize:header:X-User", Authorize: "GET /whoami", Routes: []Route{{Match: "POST /charge"}}}, Deps{})
	gw.send(charge("k", "x", as("acme-1"), "X-User: acme")).expect(t, 201, "")
	for _, header := range []string{"X-User: acme", "x_user: acme"} {
		gw.send(charge("k", "x", as("other-1"), header)).expect(t, 400, onced.CodeInvalidRequest)
	}
	s.expect(t, 1)
	for _, h := range s.asked {
		if strings.Contains(strings.ToLower(fmt.Sprint(h)), "user") {
			t.Errorf("the endpoint could echo the client's header: %v", h)
		}
	}
}

func TestWhatServiceSeesOfCaller(t *testing.T) {
	gw, s := startAuthorizing(t, Config{Tenant: "single", Authorize: "GET /whoami", AuthorizeCache: "5m", Routes: []Route{
		{Match: "POST /charge"}, {Match: "POST /graphql", Key: "optional", KeyFrom: []routes.KeySource{{"body:/key"}}},
	}}, Deps{})
	for i := range 3 {
		gw.send(charge(fmt.Sprint("k", i), strings.Repeat("x", i), as("acme-1"), "Cookie: a=1", "X-Api-Key: b", "Accept: text/html", "If-None-Match: *",
			fmt.Sprint("Traceparent: ", i), "X-Original-URL: /charge", "Onced-Token: 1")).expect(t, 201, "")
	}
	gw.send(post("/graphql", "", `{}`, as("other-1"))).expect(t, 201, "") // It has no key, so it is not protected.
	const want = "[map[Accept:[application/json] Authorization:[Bearer acme-1] Cache-Control:[no-cache] Cookie:[a=1] Forwarded:[for=127.0.0.1;host=pay.example;proto=http] " +
		"X-Account:[acme] X-Api-Key:[b] X-Forwarded-For:[127.0.0.1] X-Forwarded-Host:[pay.example] X-Forwarded-Proto:[http]]]"
	if s.expect(t, 4); fmt.Sprint(s.asked) != want {
		t.Errorf("the endpoint got\n%v, want\n%s", s.asked, want)
	}
}

func TestRoutesWithDifferentAuthorize(t *testing.T) {
	gw, s := startAuthorizing(t, Config{Tenant: "header:X-Account", Authorize: "GET /whoami", Routes: []Route{
		{Match: "POST /charge"}, {Match: "POST /refund", Authorize: "GET /admin"}, {Match: "POST /open", Authorize: "off"},
	}}, Deps{})
	for _, name := range []string{"charge", "refund", "open"} {
		gw.send(post("/"+name, name, "x", as("acme-1"))).expect(t, 201, "")
		gw.send(statusAs("acme-1", name)).expect(t, 201, "")
	}
	gw.send(statusAs("acme-1", "unused")).expect(t, 404, onced.CodeKeyNotFound)
	gw.send(statusAs("acme-2", "charge")).expect(t, 201, "")
	gw.send(post("/refund", "refund", "x", as("acme-2"))).expect(t, 403, "")
	gw.expectSame(403, statusAs("acme-2", "refund"), statusAs("acme-2", "unused"))
	gw.expectSame(403, statusAs("acme-2", "refund?wait=15s"), statusAs("acme-2", "unused?wait=15s"))
	gw.send(post("/open", "charge", "x", as("acme-1"))).expect(t, 409, onced.CodeConflict)
	s.revoke("acme-1")
	gw.expectSame(401, statusAs("acme-1", "charge"), statusAs("acme-1", "unused"))
	gw.send(post("/open", "charge", "x", as("acme-1"))).expect(t, 401, "")
	gw.send(post("/open", "open", "x", as("acme-1"))).expect(t, 201, "").replayed(t, "true")
	gw.send(statusAs("acme-1", "open")).expect(t, 201, "")
}

func TestAuthorizeInObserveMode(t *testing.T) {
	config := Config{Tenant: "authorize:body:/id", Authorize: "GET /whoami", Routes: []Route{{Match: "POST /charge", Mode: "observe"}}}
	gw, s := startAuthorizing(t, config, Deps{})
	s.with(func() {
		s.whoami = func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Authorization") == "Bearer acme-1" {
				io.WriteString(w, `{"id":"acme"}`)
			} else {
				w.WriteHeader(http.StatusForbidden)
			}
		}
	})
	gw.send(charge("accepted", "x", as("acme-1"))).expect(t, 201, "")
	gw.send(charge("refused", "x", as("acme-2"))).expect(t, 201, "")
	if err := gw.g.Drain(t.Context()); err != nil {
		t.Fatal(err)
	}
	if a, b := gw.record("accepted").State, gw.record("refused").State; a != onced.StateCompleted || b != onced.StateAbsent {
		t.Errorf("the records are %s and %s", a, b)
	}
}

// TestLookupWithNamedAccount verifies that only credentials of the account itself can settle its unknown outcome.
func TestLookupWithNamedAccount(t *testing.T) {
	gw, s := startAuthorizing(t, Config{
		Tenant: "authorize:body:/id", Authorize: "GET /whoami", ProbeHeaders: map[string]string{"Authorization": "Bearer other-1"},
		Routes: []Route{{Match: "POST /charge", OnUnknown: "probe", Probe: "GET /charges/{key}"}},
	}, Deps{})
	s.with(func() { s.running = func() { panic(http.ErrAbortHandler) } })
	gw.send(charge("k", "x", as("acme-1"))).expect(t, 504, onced.CodeOutcomeUnknown)
	if gw.g.resolver.QueryFor(gw.record("k"), nil) != nil {
		t.Error("the gateway would look up the key with the credentials of another account")
	}
	s.revoke("acme-1")
	gw.send(charge("k", "x", as("acme-1"))).expect(t, 401, "")
	gw.send(charge("k", "x", as("acme-2"))).expect(t, 200, "").replayed(t, "true")
	s.expect(t, 1)
}

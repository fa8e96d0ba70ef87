package gateway

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/routelist"
)

// shop is a service that counts its charges, and the cluster of its gateways.
type shop struct {
	*testing.T
	keeper  *hookedKeeper
	url     string
	charges atomic.Int64
	log     *logBuffer
}

func newShop(t *testing.T) *shop {
	s := &shop{T: t, keeper: newHookedKeeper(), log: newLogBuffer()}
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/payment") { // Only the records can refuse a payment.
			io.WriteString(w, `{"status":"unpaid"}`)
			return
		}
		s.charges.Add(1)
		w.WriteHeader(http.StatusCreated)
		io.WriteString(w, "charged")
	}))
	t.Cleanup(service.Close)
	s.url = service.URL
	return s
}

// config returns a configuration with the given routes, and then POST /refund.
func (s *shop) config(service string, first ...Route) Config {
	return Config{Upstream: s.url, Service: service, Tenant: "authorization", Routes: append(first, Route{Match: "POST /refund"})}
}

func (s *shop) start(c Config, d Deps) *Gateway {
	s.Helper()
	d.Keeper, d.Logger = s.keeper, slog.New(slog.NewTextHandler(s.log, nil))
	if !d.SecretIsDefault || d.InNode { // Otherwise, it stands for an earlier release.
		d.Routes = s.keeper.Routes()
	}
	g, err := New(c, d)
	if err != nil {
		s.Fatal(err)
	}
	s.Cleanup(func() { stop(g) })
	return g
}

// round lets the gateway talk to the cluster, as it does every few seconds.
func (s *shop) round(g *Gateway) {
	s.Helper()
	if err := g.claimNow(s.Context()); err != nil {
		s.Fatal(err)
	}
}

// post checks the status of a request, and the number of all charges afterward.
func (s *shop) post(g *Gateway, path string, status int, charges int64) {
	s.Helper()
	r, w := httptest.NewRequest("POST", path, strings.NewReader("{}")), httptest.NewRecorder()
	r.Header.Set("Authorization", "Bearer a")
	r.Header.Set("Idempotency-Key", "key"+path)
	if g.ServeHTTP(w, r); w.Code != status || s.charges.Load() != charges {
		s.Fatalf("%s: got %d %s and %d charges, want %d and %d; the log:\n%s", path, w.Code, w.Body, s.charges.Load(), status, charges, s.log)
	}
}

func (s *shop) acceptAll() {
	s.Helper()
	l, err := s.keeper.Routes().ListRoutes(s.Context())
	var r routelist.AcceptRequest
	for i := range l.Routes {
		if l.Requested(&l.Routes[i]) {
			r.Digests = append(r.Digests, l.Routes[i].ID)
		}
	}
	if err == nil {
		_, err = s.keeper.Routes().AcceptRoutes(s.Context(), r)
	}
	if err != nil || len(r.Digests) == 0 {
		s.Fatalf("accepting %v: %v", r.Digests, err)
	}
}

func (s *shop) refuseReload(g *Gateway, c Config, want string) {
	s.Helper()
	if err := g.Reload(c); err == nil || !strings.Contains(err.Error(), want) {
		s.Fatalf("the reload returned %v, want an error with %q", err, want)
	}
}

func TestReloadThatHidesKeys(t *testing.T) {
	for name, c := range map[string]struct{ old, next []Route }{
		"scope":          {[]Route{{Match: "POST /charge"}}, []Route{{Match: "POST /charge", Scope: "route"}}},
		"and the match":  {[]Route{{Match: "POST /charge"}}, []Route{{Match: "/charge/*", Scope: "route"}}},
		"of a new part":  {[]Route{{Match: "POST /charge/*"}}, []Route{{Match: "POST /charge", Scope: "route"}, {Match: "POST /charge/*"}}},
		"of a lost part": {[]Route{{Match: "POST /charge", Scope: "route"}, {Match: "POST /charge/*"}}, []Route{{Match: "POST /charge/*"}}},
	} {
		for _, service := range []string{"pay", ""} {
			t.Run(name+"/"+service, func(t *testing.T) {
				s := newShop(t)
				g, other := s.start(s.config(service, c.old...), Deps{}), s.start(s.config(service, c.old...), Deps{})
				s.post(g, "/charge", 201, 1)
				s.refuseReload(g, s.config(service, c.next...), "scope (")
				s.round(g)
				s.post(g, "/charge", 201, 1)

				s.acceptAll()
				s.round(g)
				if got := len(g.Config().Routes); got != len(c.next)+1 || g.Config().Routes[0].Scope != c.next[0].Scope {
					t.Fatalf("the accepted reload is not active: %+v", g.Config())
				}
				s.post(g, "/charge", 201, 2) // The route has no lookup.
				s.round(other)
				s.post(other, "/charge", 503, 2)
				s.post(other, "/refund", 201, 3)
				if err := other.Reload(s.config(service, c.next...)); err != nil {
					t.Fatal(err)
				}
				s.post(other, "/charge", 201, 3)
				s.round(other)
				s.expectNoRequest()
			})
		}
	}
}

func TestUnmatchedKeyInAnotherHeader(t *testing.T) {
	s := newShop(t)
	g := s.start(s.config("pay", Route{Match: "POST /chrage", KeyFrom: []routes.KeySource{{"header:X-Key"}}}), Deps{})
	r := httptest.NewRequest("POST", "/charge", nil)
	r.Header.Set("X-Key", "k")
	if g.ServeHTTP(httptest.NewRecorder(), r); s.log.count("matches no route") != 1 {
		t.Errorf("the log has:\n%s", s.log)
	}
}

func TestHarmlessReload(t *testing.T) {
	s := newShop(t)
	g := s.start(s.config("", Route{Match: "POST /charge/{id}"}), Deps{})
	s.post(g, "/charge/1", 201, 1)
	s.post(g, "/charge/1", 201, 1)
	unused := s.config("pay", Route{Match: "POST /charge/*", Timeout: "1m"}, Route{Match: "POST /new"})
	unused.Routes[2].Scope = "route"
	if err := g.Reload(unused); err != nil {
		t.Fatal(err)
	}
	s.post(g, "/charge/1", 201, 1)
	s.refuseReload(g, s.config("pay", Route{Match: "POST /charge/*", Scope: "route"}), "scope (")
}

func TestUnusedRouteIsNoRival(t *testing.T) {
	s := newShop(t)
	g := s.start(s.config("pay", Route{Match: "POST /charge/:id", Scope: "route"}, Route{Match: "POST /charge/{id}"}), Deps{})
	s.post(g, "/charge/1", 201, 1)
	if s.round(g); s.log.count("level=ERROR") > 0 {
		t.Errorf("the log has:\n%s", s.log)
	}
}

func TestRemovedRoute(t *testing.T) {
	s := newShop(t)
	g := s.start(s.config("pay", Route{Match: "POST /charge"}, Route{Match: "POST /unused"}), Deps{})
	s.post(g, "/charge", 201, 1)
	s.refuseReload(g, s.config("pay", Route{Match: "POST /chrage"}), `removes the route "POST /charge", which has live keys`)
	s.post(g, "/charge", 201, 1)
	for _, next := range []Config{s.config("pay", Route{Match: "POST /charge", Key: "off"}), s.config("pay")} {
		if err := g.Reload(next); err != nil {
			t.Fatal(err)
		}
	}
	s.post(g, "/charge", 201, 2)
}

func TestRefusedReloadIsForgotten(t *testing.T) {
	s := newShop(t)
	old, next := s.config("pay", Route{Match: "POST /charge"}), s.config("pay", Route{Match: "POST /charge", Scope: "route"})
	g := s.start(old, Deps{})
	s.post(g, "/charge", 201, 1)
	s.refuseReload(g, next, "onced routes accept")
	s.keeper.clockAhead.Store(2 * onced.DefaultRetention.Milliseconds())
	if s.round(g); g.Config().Routes[0].Scope != "" {
		t.Fatal("the gateway has changed its routes without an operator")
	}
	if err := g.Reload(next); err != nil {
		t.Fatal(err)
	}
}

func TestUndoneReloadCannotBeAccepted(t *testing.T) {
	s := newShop(t)
	old := s.config("pay", Route{Match: "POST /charge"})
	g := s.start(old, Deps{})
	s.post(g, "/charge", 201, 1)
	s.refuseReload(g, s.config("pay", Route{Match: "POST /charge", Scope: "route"}), "scope (")
	if err := g.Reload(old); err != nil {
		t.Fatal(err)
	}
	s.expectNoRequest()
}

// expectNoRequest checks that nothing waits for an operator.
func (s *shop) expectNoRequest() {
	s.Helper()
	l, err := s.keeper.Routes().ListRoutes(s.Context())
	if err != nil || slices.ContainsFunc(l.Routes, func(r routelist.RouteState) bool { return l.Requested(&r) }) {
		s.Errorf("got %+v, %v", l, err)
	}
}

func TestReloadWithoutTheCluster(t *testing.T) {
	s := newShop(t)
	g := s.start(s.config("pay", Route{Match: "POST /charge"}), Deps{})
	s.keeper.SetDown("no majority")
	s.refuseReload(g, s.config("pay", Route{Match: "POST /charge", Scope: "route"}), "changes scope")
	if err := g.Reload(s.config("pay", Route{Match: "POST /charge", Timeout: "1s"}, Route{Match: "POST /new"})); err != nil {
		t.Fatal(err)
	}
	s.keeper.SetDown("")
	s.post(g, "/new", 201, 1)
}

func TestStartWithOtherSettings(t *testing.T) {
	for name, c := range map[string]struct {
		first, second string // services
		inNode        bool
		status        int
		charges       int64
		log           string
	}{
		"one name":          {"pay", "pay", false, 503, 1, "a change of the secret"},
		"in nodes":          {"", "", true, 503, 1, "a change of the secret"},
		"in nodes, renamed": {"", "pay", true, 503, 1, "a change of the secret"},
		"no names":          {"", "", false, 201, 2, "set service"},
		"two names":         {"pay", "shop", false, 201, 2, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			first := s.start(s.config(c.first, Route{Match: "POST /charge"}), Deps{Secret: []byte("a"), InNode: c.inNode})
			s.post(first, "/charge", 201, 1)
			second := s.start(s.config(c.second, Route{Match: "POST /charge"}), Deps{Secret: []byte("b"), InNode: c.inNode})
			s.post(second, "/charge", c.status, c.charges)
			s.post(second, "/refund", 201, c.charges+1)
			s.post(first, "/charge", 201, c.charges+1)
			s.round(second)
			if log := s.log.String(); !strings.Contains(log, c.log) || c.log == "" && strings.Contains(log, "docs/changes.md") {
				t.Errorf("the log has:\n%s", log)
			}
		})
	}
}

func TestGrownNodeKeepsNoSecret(t *testing.T) {
	for name, single := range map[string]Deps{"this release": {InNode: true, SecretIsDefault: true}, "an earlier one": {SecretIsDefault: true}} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			c := s.config("", Route{Match: "POST /charge"})
			s.post(s.start(c, single), "/charge", 201, 1)
			grown := s.start(c, Deps{InNode: true, SecretIsDefault: true, Secret: []byte("cluster")})
			s.round(grown)
			s.post(grown, "/charge", 201, 1)
			if err := grown.Reload(c); err != nil {
				t.Fatal(err)
			}
			s.post(grown, "/charge", 201, 1)
			s.post(s.start(c, Deps{InNode: true, Secret: []byte("chosen")}), "/charge", 503, 1)
		})
	}
}

func TestNewClusterUsesItsSecret(t *testing.T) {
	s := newShop(t)
	c := s.config("pay", Route{Match: "POST /charge"})
	s.post(s.start(c, Deps{InNode: true, SecretIsDefault: true, Secret: []byte("cluster")}), "/charge", 201, 1)
	s.post(s.start(c, Deps{Secret: []byte("cluster")}), "/charge", 201, 1)
}

package keys_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/watch"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/wire"
	"github.com/onced/onced/lab/memnet"
)

// routeKind has the options of a route, for both the gateway and the middleware.
type routeKind struct {
	mode                             string
	waits, repeats, looksUp, omits   bool
	oncePer, pays, proof, tombstoned bool
}

// clockNode is a directNode whose time is that of the test's bubble.
type clockNode struct {
	*directNode
	watchers *watch.Watchers
	reported func() reports.Reported
	turn     chan struct{}
	ahead    atomic.Int64 // milliseconds; a gateway is too busy to sleep through a day
}

func (n *clockNode) clock() int64 { return time.Now().UnixMilli() + n.ahead.Load() }

func (n *clockNode) Submit(ctx context.Context, c *command.Command, s propose.OwnerSource) (fsm.Result, bool, error) {
	n.turn <- struct{}{}
	defer func() { <-n.turn }()
	n.now = n.clock()
	if c.GetComplete() != nil {
		defer n.watchers.WakeAll()
	}
	return n.directNode.Submit(ctx, c, s)
}

func (n *clockNode) WaitForLeaderIndex(ctx context.Context) (onced.Instant, error) {
	n.turn <- struct{}{}
	defer func() { <-n.turn }()
	n.now = n.clock()
	_, _, err := n.directNode.Submit(ctx, &command.Command{Kind: &command.Command_Tick{Tick: &command.Tick{}}}, propose.CallerOwner)
	return onced.Instant(n.now), err
}

func (n *clockNode) Status(context.Context) admin.ClusterStatus {
	return admin.ClusterStatus{Members: []admin.Member{{MemberInfo: admin.MemberInfo{Reported: new(n.reported())}}}}
}

// shop is a service with one order behind a gateway or the middleware, on a real table in virtual time.
type shop struct {
	routeKind
	t     *testing.T
	calls *keys.Calls
	node  *clockNode
	api   http.Handler
	front http.Handler

	mu      sync.Mutex
	runs    map[string]int // by the key
	paid    bool
	answers bool // its lookups work
	plan    plan
}

// plan is what the shop does with its next payment. The zero value succeeds at once.
type plan struct {
	status    int
	uncharged bool
	duration  time.Duration
}

const shopRoute = "POST /orders/{order}/pay"

func newShop(t *testing.T, kind routeKind, front func(*shop, *reports.Store) http.Handler) *shop {
	return newShopAt(t, fsm.Version, kind, front)
}

func newShopAt(t *testing.T, level uint32, kind routeKind, front func(*shop, *reports.Store) http.Handler) *shop {
	log, counts := slog.New(slog.DiscardHandler), new(reports.Store)
	n := &clockNode{directNode: newDirectNode(t, level), watchers: watch.New(16), reported: counts.Recent, turn: make(chan struct{}, 1)}
	k := new(keys.New(t.Context(), keys.Config{
		Node: n, Table: n.table, Watchers: n.watchers, Replays: keys.NewReplayCounter(onced.Instant(n.clock())),
		Findings: logs.NewFindings(log), Log: log, Wall: n.clock,
	}))
	s := &shop{routeKind: kind, t: t, calls: k, node: n, runs: map[string]int{}}
	_, err := n.WaitForLeaderIndex(t.Context())
	s.must(err)
	s.api = httpapi.New(httpapi.Config{Cluster: n, Authenticator: httpapi.NoAuth{}, Keeper: k, History: k})
	s.front = front(s, counts)
	t.Cleanup(func() { time.Sleep(shopTimeout) }) // Requests and reports end first.
	return s
}

func (s *shop) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *shop) charge(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	p := s.plan
	s.plan = plan{}
	s.runs[r.Header.Get("X-Click")]++
	s.paid = s.paid || !p.uncharged
	s.mu.Unlock()
	time.Sleep(p.duration)
	w.WriteHeader(max(p.status, http.StatusCreated))
	fmt.Fprint(w, `{"charge":1}`)
}

// status returns the status of the order, or an error while lookups fail.
func (s *shop) status() (onced.OrderStatus, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case !s.answers:
		return "", errors.New("the provider is down")
	case s.paid:
		return onced.OrderPaid, nil
	}
	return onced.OrderUnpaid, nil
}

func (s *shop) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *shop) lookUp(w http.ResponseWriter, r *http.Request) {
	status, err := s.status()
	switch {
	case err != nil:
		w.WriteHeader(http.StatusBadGateway)
	case r.PathValue("kind") == "orders":
		fmt.Fprintf(w, `{"status":%q}`, status)
	case status == onced.OrderPaid && r.PathValue("id") == "k":
		fmt.Fprint(w, `{"charge":1}`)
	default:
		w.Header().Set(onced.OutcomeHeader, "not-executed")
		w.WriteHeader(http.StatusNotFound)
	}
}

const (
	shopTimeout = 10 * time.Second
	shopWait    = 8 * time.Second
)

func behindGateway(s *shop, _ *reports.Store) http.Handler {
	route := gateway.Route{Match: shopRoute, Mode: s.mode, OmitResponse: s.omits, Timeout: gateway.Duration(shopTimeout.String())}
	if s.waits {
		route.Wait = gateway.Duration(shopWait.String())
	}
	if s.repeats {
		route.OnUnknown = "retry"
	}
	if s.looksUp {
		route.OnUnknown, route.Probe = "lookup", "GET /charges/{key}"
	}
	if s.oncePer {
		route.Labels, route.OncePer = map[string]string{"order": "path:order"}, &gateway.Guard{Label: "order"}
	}
	if s.pays {
		route.Pays = &gateway.Pays{Order: []string{"path:order"}, Lookup: "GET /orders/{order}", Proof: s.proof}
	}
	if s.tombstoned {
		route.Tombstone = "48h"
	}
	mux := http.NewServeMux()
	mux.HandleFunc(shopRoute, s.charge)
	mux.HandleFunc("GET /{kind}/{id}", s.lookUp)
	ln, server := memnet.Listen(), &http.Server{Handler: mux}
	go server.Serve(ln)
	g, err := gateway.New(gateway.Config{Upstream: "http://shop", Tenant: "header:X-Account", Routes: []gateway.Route{route}}, gateway.Deps{
		Keeper: s.calls, Routes: s.calls.Routes(), Dial: ln.Dial, Secret: []byte(strings.Repeat("s", 32)), Logger: slog.New(slog.DiscardHandler),
	})
	s.must(err)
	s.node.reported = g.RecentCounts
	s.t.Cleanup(func() {
		s.must(errors.Join(g.Drain(context.Background()), server.Close()))
		time.Sleep(time.Minute) // Its connections close.
	})
	return g
}

func inMiddleware(s *shop, counts *reports.Store) http.Handler {
	o := client.Options{
		Account: func(*http.Request) (string, error) { return "ann", nil },
		Mode:    client.Mode(s.mode), OmitResponse: s.omits, Timeout: shopTimeout, Logger: slog.New(slog.DiscardHandler),
	}
	if s.waits {
		o.Wait = shopWait
	}
	if s.repeats {
		o.OnLapse = onced.Retry
	}
	if s.looksUp {
		o.LookupName, o.LookupContext = "shop/charge", s.t.Context()
		o.Lookup = func(_ context.Context, q client.Question) (*client.Response, error) {
			if status, err := s.status(); status != onced.OrderPaid || q.Key != "k" {
				return nil, err
			}
			return &client.Response{Status: http.StatusCreated}, nil
		}
	}
	if s.oncePer {
		o.Labels = func(*http.Request) (client.Labels, error) { return client.Labels{"order": "7"}, nil }
		o.OncePer = onced.Guard{Label: "order", Name: "pay"}
	}
	if s.pays {
		o.Pays = client.Pays{
			Order:  func(*http.Request) ([]string, error) { return []string{"7"}, nil },
			Lookup: func(context.Context, []string) (onced.OrderStatus, error) { return s.status() }, Proof: s.proof,
		}
	}
	if s.tombstoned {
		o.Tombstone = 48 * time.Hour
	}
	keeper := struct {
		*keys.Calls
		*reports.Store
	}{s.calls, counts}
	return client.Middleware(keeper, o)(http.HandlerFunc(s.charge))
}

// The outcomes of a request, besides the codes of errors.
const (
	ran      = "ran"
	replayed = "replayed"
)

// send returns the outcome of a request.
func (s *shop) send(key string) string {
	r := httptest.NewRequest(http.MethodPost, "/orders/7/pay", strings.NewReader("{}"))
	r.Header = http.Header{"Idempotency-Key": {key}, "X-Click": {key}, "X-Account": {"ann"}, "Content-Type": {"application/json"}}
	w, before := httptest.NewRecorder(), s.runsOf(key)
	s.front.ServeHTTP(w, r)
	var problem struct{ Code string }
	_ = json.Unmarshal(w.Body.Bytes(), &problem) // A response of the shop has no code.
	switch {
	case s.runsOf(key) > before:
		return ran
	case problem.Code != "":
		return problem.Code
	}
	return replayed
}

func (s *shop) runsOf(key string) (n int) {
	s.change(func() { n = s.runs[key] })
	return n
}

// click starts a payment, and returns when it has ended or hangs. The lookups work only until then.
func (s *shop) click(key string, p plan) {
	s.change(func() { s.plan, s.answers = p, true })
	go s.send(key)
	synctest.Wait()
	s.change(func() { s.plan, s.answers = plan{}, false })
}

func (s *shop) id(key onced.Key) onced.ID { return onced.ID{Tenant: "ann", Key: key} }

// release frees a key as an operator, once its attempt has ended.
func (s *shop) release(key onced.Key) {
	time.Sleep(time.Minute)
	_, err := s.calls.Resolve(s.t.Context(), onced.ResolveRequest{ID: s.id(key), Force: true, Who: "alice", Reason: "no charge"})
	s.must(err)
}

func (s *shop) get(path string) []byte {
	r, w := httptest.NewRequest(http.MethodGet, "http://localhost"+path, nil), httptest.NewRecorder()
	r.Header.Set(httpapi.TenantHeader, "ann")
	s.api.ServeHTTP(w, r)
	return w.Body.Bytes()
}

func (s *shop) story(key string) *admin.Story {
	history, err := wire.DecodeKeyHistory(s.get("/v1/keys/" + key + "/history"))
	s.must(err)
	return history.Story
}

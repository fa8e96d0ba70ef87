package gateway

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
)

// adviceTest is a service behind two gateways with the same Keeper. Its first charge fails, and all others succeed.
type adviceTest struct {
	gateways []*Gateway
	died     chan struct{} // closed when the first gateway dies
	charges  atomic.Int32
	fail     func(a *adviceTest, w http.ResponseWriter, r *http.Request) // handles the first charge
	lookUp   http.HandlerFunc

	path         string            // of the charge; "" means /charge
	credentials  string            // of the client
	probeHeaders map[string]string // of the gateways
	more         int               // gateways in addition to two
	endlessList  bool              // no search for unknown keys ends
}

// ServeHTTP implements the service.
func (a *adviceTest) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case isDecoy(r):
		notExecuted(w, r)
	case r.Method == http.MethodGet:
		a.lookUp(w, r)
	case a.charges.Add(1) == 1:
		io.Copy(io.Discard, r.Body) // otherwise, the server does not notice the end of the connection
		a.fail(a, w, r)
	default:
		w.WriteHeader(http.StatusCreated)
	}
}

// These functions handle the first charge.
func dies(a *adviceTest, _ http.ResponseWriter, r *http.Request) {
	close(a.died)
	<-r.Context().Done()
}

func breaks(*adviceTest, http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

// These functions handle lookups.
func found(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set(lookup.OriginalStatusHeader, "201")
}

func notExecuted(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Onced-Outcome", "not-executed")
	w.WriteHeader(http.StatusNotFound)
}

// start starts the service and the gateways. The returned function stops them.
func (a *adviceTest) start(t *testing.T, route Route) (stop func()) {
	listener := memnet.Listen()
	service := &http.Server{Handler: a}
	go service.Serve(listener)
	a.died = make(chan struct{})
	table := newHookedKeeper()
	keepers := append([]onced.Keeper{&crashingKeeper{hookedKeeper: table, dead: a.died}, table}, slices.Repeat([]onced.Keeper{table}, a.more)...)
	for _, keeper := range keepers {
		if a.endlessList {
			keeper = &endlessList{hookedKeeper: table}
		}
		config := Config{Upstream: "http://service", Tenant: "single", ProbeHeaders: a.probeHeaders, Routes: []Route{route}}
		g, err := New(config, Deps{Keeper: keeper, Dial: listener.Dial, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		a.gateways = append(a.gateways, g)
	}
	return func() {
		now, cancel := context.WithCancel(context.Background())
		cancel()
		for _, g := range a.gateways {
			g.Drain(now)
		}
		service.Close()
	}
}

// send sends the charge to the first gateway or, after its death, to the second one. It returns nil if the gateway
// dies before it responds.
func (a *adviceTest) send() *httptest.ResponseRecorder {
	g, died := a.gateways[0], a.died
	select {
	case <-died:
		g, died = a.gateways[1], nil
	default:
	}
	responded := make(chan *httptest.ResponseRecorder, 1)
	go func() {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, cmp.Or(a.path, "/charge"), strings.NewReader("x"))
		r.Header.Set(onced.KeyHeader, "k")
		r.Header.Set("Authorization", a.credentials)
		g.ServeHTTP(w, r)
		responded <- w
	}()
	select {
	case w := <-responded:
		return w
	case <-died:
		return nil
	}
}

// followAdvice repeats the charge with the same key for as long as the responses advise it. It returns the last
// response, or nil if the advice does not end within the limit.
func (a *adviceTest) followAdvice(limit time.Duration) *httptest.ResponseRecorder {
	for start := time.Now(); time.Since(start) <= limit; {
		pause := time.Second // after a response without advice
		if w := a.send(); w != nil {
			var problem struct{ Retry onced.Advice }
			json.Unmarshal(w.Body.Bytes(), &problem) // the service's own responses have no advice
			if problem.Retry != onced.RetrySameKey && (problem.Retry != "" || w.Code < 500) {
				return w
			}
			if seconds, err := strconv.Atoi(w.Header().Get("Retry-After")); err == nil {
				pause = time.Duration(seconds) * time.Second
			}
		}
		time.Sleep(pause)
	}
	return nil
}

// TestAdviceEnds verifies that a client that follows the advice stops retrying within the route's timeout plus
// probe_after plus one minute. The last response is that of the operation, or advises the client to stop.
func TestAdviceEnds(t *testing.T) {
	failures := map[string]func(*adviceTest, http.ResponseWriter, *http.Request){
		"the service responds with 500": func(_ *adviceTest, w http.ResponseWriter, _ *http.Request) { w.WriteHeader(500) },
		"the service never responds":    func(_ *adviceTest, _ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
		"the connection breaks":         breaks,
		"the gateway dies":              dies,
	}
	broken := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(500) }
	slow := func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-time.After(9 * time.Second):
		case <-r.Context().Done():
		}
		w.WriteHeader(500)
	}
	for _, c := range []struct {
		name      string
		onUnknown string
		lookUp    http.HandlerFunc
		status    int // of the last response; 0 if it must say "stop"
		charges   int32
	}{
		{"hold", "hold", nil, 0, 1},
		{"retry", "retry", nil, 201, 2},
		{"the lookup finds the charge", "probe", found, 201, 1},
		{"the lookup finds nothing", "probe", notExecuted, 201, 2},
		{"the lookup fails", "probe", broken, 0, 1},
		{"the lookup is slow, then fails", "probe", slow, 0, 1},
	} {
		for failure, fail := range failures {
			for _, times := range [][2]time.Duration{{30 * time.Second, 30 * time.Second}, {5 * time.Second, 2 * time.Second}, {time.Minute, 3 * time.Minute}} {
				t.Run(c.name+"/"+failure+"/"+times[0].String(), func(t *testing.T) {
					testenv.InVirtualTime(t, func(t *testing.T) {
						a := &adviceTest{fail: fail, lookUp: c.lookUp}
						route := policy(c.onUnknown)
						route.Timeout, route.ProbeAfter = Duration(times[0].String()), Duration(times[1].String())
						defer a.start(t, route)()
						start, limit := time.Now(), times[0]+times[1]+time.Minute
						last := a.followAdvice(limit)
						took := time.Since(start)
						switch {
						case last == nil, took > limit:
							t.Fatalf("after %s, the client was still advised to retry", took)
						case c.status != 0 && last.Code != c.status, c.status == 0 && !strings.Contains(last.Body.String(), `"retry":"stop"`):
							t.Errorf("after %s, the last response was %d %s", took, last.Code, last.Body)
						case a.charges.Load() != c.charges:
							t.Errorf("the service received %d charges, want %d", a.charges.Load(), c.charges)
						}
					})
				})
			}
		}
	}
}

// TestStaleReserveCanBeRetried verifies that the customer is not told to give up when a repeated reserve finds that its
// attempt has ended.
func TestStaleReserveCanBeRetried(t *testing.T) {
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{}, Route{Match: "POST /charge"})
	gw.keeper.hook(&gw.keeper.reserve, func() error { return onced.Problemf(onced.CodeStaleToken, "the attempt has ended") })
	if refused := gw.send(charge("k", "x")).expect(t, 503, onced.CodeUnavailable); !strings.Contains(refused.body, `"same_key"`) {
		t.Errorf("the error does not advise a retry with the same key:\n%v", refused)
	}
	gw.keeper.hook(&gw.keeper.reserve, nil)
	gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
	if runs := gw.upstream.runs(); runs != 1 {
		t.Errorf("the upstream got %d requests, want 1", runs)
	}
}

// TestProblemPages verifies that the type of an error leads to an explanation.
func TestProblemPages(t *testing.T) {
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{}, Route{Match: "POST /charge"})
	refused := gw.send(charge("", "x")).expect(t, 400, onced.CodeKeyRequired)
	_, rest, _ := strings.Cut(refused.body, `"type":"`)
	path, _, _ := strings.Cut(rest, `"`)
	page := gw.send("GET "+path+" HTTP/1.1\r\nHost: h\r\nAccept: text/html\r\n\r\n").expect(t, 200, "")
	if !strings.Contains(page.body, "<code>idempotency_key_required</code>") || !strings.Contains(page.body, `href="/.onced/problems/"`) {
		t.Fatalf("%s is\n%v", path, page)
	}
	for _, info := range onced.Codes {
		gw.send("GET /.onced/problems/"+string(info.Code)+" HTTP/1.1\r\nHost: h\r\nAccept: text/plain\r\n\r\n").expect(t, 200, "")
	}
	if all := gw.send("GET /.onced/problems/ HTTP/1.1\r\nHost: h\r\n\r\n").expect(t, 200, ""); strings.Count(all.body, "<article") != len(onced.Codes) {
		t.Fatalf("the list is\n%v", all)
	}
	gw.expectRuns(0)
}

func TestMissingProblemPage(t *testing.T) {
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{}, Route{Match: "/*"})
	for request, status := range map[string]int{
		"GET /.onced/problems/nonsense":   404,
		"GET /.onced/problems/a/b":        404,
		"GET /%2eonced/problems/nonsense": 404,
		"GET /.onced%2fproblems/nonsense": 400,
		"POST /.onced/problems/":          405,
	} {
		got := gw.send(request + " HTTP/1.1\r\nHost: h\r\nX-Account: acme\r\nIdempotency-Key: k\r\nContent-Length: 0\r\n\r\n")
		got.expect(t, status, onced.CodeInvalidRequest)
		if (got.header.Get("Allow") == "GET, HEAD") != (status == 405) {
			t.Errorf("%s: Allow is %q", request, got.header.Get("Allow"))
		}
	}
	gw.send("GET /.onced/problemsx HTTP/1.1\r\nHost: h\r\n\r\n").expect(t, 404, onced.CodeInvalidRequest)
	gw.expectRuns(0)
}

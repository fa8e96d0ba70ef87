package gateway

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
)

// ledger is a payment service with a database. It finds a charge only by its host, account, and key. Its responses
// contain the account and the key.
type ledger struct {
	*memnet.Listener
	hostOf func(*http.Request) string              // r.Host if it is nil
	fail   func(account, key string, n int) string // when charge n breaks: "before" or "after" it is stored; "" = never

	mu       sync.Mutex
	charges  map[string]bool  // by host, account, and key
	counts   map[onced.ID]int // the number of charges on all hosts
	requests int
	stored   int
	lookUps  int
	opens    time.Time // lookups fail until then
}

func startLedger(t *testing.T, l *ledger) *ledger {
	return startLedgerBehind(t, l, l)
}

// startLedgerBehind starts a ledger whose requests go to handler, which can pass them on to the ledger.
func startLedgerBehind(t *testing.T, l *ledger, handler http.Handler) *ledger {
	l.Listener, l.charges, l.counts = memnet.Listen(), map[string]bool{}, map[onced.ID]int{}
	server := &http.Server{Handler: handler}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	return l
}

// ServeHTTP implements http.Handler.
func (l *ledger) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	l.mu.Lock()
	defer l.mu.Unlock()
	host, account := r.Host, r.Header.Get("X-Account")
	if l.hostOf != nil {
		host = l.hostOf(r)
	}
	if r.Method == http.MethodGet {
		l.lookUps++
		switch {
		case time.Now().Before(l.opens):
			w.WriteHeader(http.StatusServiceUnavailable)
		case !l.charges[host+" "+account+" "+r.URL.Query().Get("key")]:
			notExecuted(w, r)
		default:
			io.WriteString(w, account+" "+r.URL.Query().Get("key"))
		}
		return
	}
	l.requests++
	key := r.Header.Get(onced.KeyHeader)
	id := chargeID(r)
	failure := ""
	if l.fail != nil {
		failure = l.fail(account, key, l.requests)
	}
	if failure != "before" {
		l.charges[host+" "+account+" "+key] = true
		l.stored++
		l.counts[id]++
	}
	if failure != "" {
		panic(http.ErrAbortHandler)
	}
	w.WriteHeader(http.StatusCreated)
	io.WriteString(w, account+" "+string(id.Key))
}

// chargeID identifies a charge, whether its key has quotes or not.
func chargeID(r *http.Request) onced.ID {
	return onced.ID{Tenant: r.Header.Get("X-Account"), Key: onced.Key(strings.Trim(r.Header.Get(onced.KeyHeader), `"`))}
}

// count returns how often an operation was charged.
func (l *ledger) count(id onced.ID) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.counts[id]
}

// closeLookups lets lookups fail for a while.
func (l *ledger) closeLookups(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.opens = time.Now().Add(d)
}

// startLedgerGateway starts a gateway with one route, which has a lookup. dial can be nil.
func startLedgerGateway(t *testing.T, k onced.Keeper, l *ledger, dial func(context.Context, string, string) (net.Conn, error), probeHeaders map[string]string) *Gateway {
	t.Helper()
	if dial == nil {
		dial = l.Dial
	}
	route := probing
	route.Timeout, route.ProbeAfter = "10s", "1s"
	route.Breaker = new(false) // These tests need many unknown keys.
	g, err := New(Config{Upstream: "http://payments", Tenant: "header:X-Account", ProbeHeaders: probeHeaders, Routes: []Route{route}},
		Deps{Keeper: k, Dial: dial, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(g) })
	return g
}

// stop ends a gateway without waiting, like a crash.
func stop(g *Gateway) {
	now, cancel := context.WithCancel(context.Background())
	cancel()
	g.Drain(now)
}

// pay sends a charge to the gateway and returns the status of the response.
func pay(g *Gateway, account, host, key string, header http.Header) int {
	return sendPayment(g, account, host, key, header).Code
}

// sendPayment is like pay, but returns the whole response.
func sendPayment(g *Gateway, account, host, key string, header http.Header) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "http://"+host+"/charge", strings.NewReader("x"))
	r.Header = header.Clone()
	if r.Header == nil {
		r.Header = http.Header{}
	}
	r.Header["X-Account"], r.Header[onced.KeyHeader] = []string{account}, []string{key}
	g.ServeHTTP(w, r)
	return w
}

// Some services use the host that the first proxy reported.
func xForwardedHost(r *http.Request) string {
	host, _, _ := strings.Cut(r.Header["X-Forwarded-Host"][0], ",")
	return host
}

func forwarded(r *http.Request) string {
	_, host, _ := strings.Cut(r.Header["Forwarded"][0], "host=")
	return host[:strings.IndexAny(host+",", ";,")]
}

// TestLookupIsAboutTheAttempt verifies that a charge that happened is found, so that the retry does not run it again,
// however the requests and the lookups reach the service.
func TestLookupIsAboutTheAttempt(t *testing.T) {
	type request struct {
		host, key, header string // header is "Name: value"
	}
	for name, test := range map[string]struct {
		failures []string  // of the charges
		requests []request // the last one is repeated
		hostOf   func(*http.Request) string
	}{
		"quoted key":                  {[]string{"after"}, []request{{"a", `"k"`, ""}}, nil},
		"quoted key with a space":     {[]string{"after"}, []request{{"a", `"k, 1"`, ""}}, nil},
		"retry without quotes":        {[]string{"after"}, []request{{"a", `"k"`, ""}, {"a", `k`, ""}}, nil},
		"retry through another host":  {[]string{"after"}, []request{{"a", "k", ""}, {"b", "k", ""}}, nil},
		"second attempt, other host":  {[]string{"before", "after"}, []request{{"a", "k", ""}, {"b", "k", ""}}, nil},
		"X-Forwarded-Host":            {[]string{"after"}, []request{{"gateway", "k", "X-Forwarded-Host: a"}}, xForwardedHost},
		"retry with X-Forwarded-Host": {[]string{"after"}, []request{{"gateway", "k", "X-Forwarded-Host: a"}, {"gateway", "k", "X-Forwarded-Host: b"}}, xForwardedHost},
		"two proxies":                 {[]string{"after"}, []request{{"gateway", "k", "X-Forwarded-Host: a, proxy"}}, xForwardedHost},
		"Forwarded":                   {[]string{"after"}, []request{{"gateway", "k", "Forwarded: for=10.1.2.3;host=a;proto=https"}}, forwarded},
		"retry with Forwarded":        {[]string{"after"}, []request{{"gateway", "k", "Forwarded: host=a"}, {"gateway", "k", "Forwarded: host=b, host=c"}}, forwarded},
	} {
		// If lookups fail at first, those without the client's headers follow.
		for _, closed := range []time.Duration{0, 40 * time.Second} {
			t.Run(name+", lookups fail for "+closed.String(), func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T) {
					l := startLedger(t, &ledger{hostOf: test.hostOf, fail: func(_, _ string, n int) string {
						return append(test.failures, "", "", "")[n-1]
					}})
					g := startLedgerGateway(t, newHookedKeeper(), l, nil, map[string]string{"Authorization": "Bearer gateway"})
					send := func(i int) int {
						r := test.requests[min(i, len(test.requests)-1)]
						header := http.Header{}
						if name, value, ok := strings.Cut(r.header, ": "); ok {
							header[name] = []string{value}
						}
						return pay(g, "acme", r.host, r.key, header)
					}
					for i := range test.failures {
						send(i)
						if i < len(test.failures)-1 { // the next request looks up the charge before the gateway does, and runs it
							l.closeLookups(1500 * time.Millisecond)
							time.Sleep(1600 * time.Millisecond)
						}
					}
					l.closeLookups(closed)
					time.Sleep(3 * closed)
					if status := send(len(test.failures)); status != http.StatusOK {
						t.Errorf("the retry got status %d, want 200, which is the status of the lookup", status)
					}
					if l.stored != 1 {
						t.Errorf("the service stored %d charges", l.stored)
					}
				})
			})
		}
	}
}

// distantKeeper is slower than the Keepers of the other gateways.
type distantKeeper struct{ onced.Keeper }

func (k distantKeeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	time.Sleep(20 * time.Millisecond)
	return k.Keeper.Reserve(ctx, r)
}

// TestUnreachableService verifies that gateways that cannot reach the service do not prevent another gateway's lookups.
func TestUnreachableService(t *testing.T) {
	for _, later := range []time.Duration{0, 1700 * time.Millisecond, 4900 * time.Millisecond, 8100 * time.Millisecond} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			l := startLedger(t, &ledger{fail: func(string, string, int) string { return "after" }})
			table := newHookedKeeper()
			sender := startLedgerGateway(t, table, l, nil, nil)
			pay(sender, "acme", "a", "k", nil)
			stop(sender)
			unreachable := func(ctx context.Context, _, _ string) (net.Conn, error) { <-ctx.Done(); return nil, ctx.Err() }
			startLedgerGateway(t, table, l, unreachable, nil)
			startLedgerGateway(t, table, l, unreachable, nil)
			time.Sleep(45*time.Second + later)
			startLedgerGateway(t, distantKeeper{table}, l, nil, nil)
			time.Sleep(2 * time.Hour)
			if state := stateOf(t, table, "acme", "k"); state != onced.StateCompleted {
				t.Errorf("%s later: after 2 hours, the record is %s, and there were %d lookups", later, state, l.lookUps)
			}
		})
	}
}

func stateOf(t *testing.T, k onced.Keeper, tenant, key string) onced.State {
	t.Helper()
	rec, err := k.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: tenant, Key: onced.Key(key)}})
	if err != nil && onced.CodeOf(err) != onced.CodeKeyNotFound {
		t.Fatal(err)
	}
	return rec.State
}

// TestChangedProbeHeaders verifies that a gateway settles older operations after probe_headers was added or removed.
func TestChangedProbeHeaders(t *testing.T) {
	for _, headers := range [][2]map[string]string{{nil, {}}, {{}, nil}} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			l := startLedger(t, &ledger{fail: func(string, string, int) string { return "after" }})
			l.closeLookups(20 * time.Second)
			table := newHookedKeeper()
			g := startLedgerGateway(t, table, l, nil, headers[0])
			pay(g, "acme", "a", "k", nil)
			if err := g.Reload(Config{Upstream: "http://payments", Tenant: "header:X-Account", ProbeHeaders: headers[1], Routes: []Route{probing}}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			if state := stateOf(t, table, "acme", "k"); state != onced.StateCompleted {
				t.Errorf("probe_headers changed from %v to %v, and the record is %s", headers[0], headers[1], state)
			}
		})
	}
}

// hangingLookups is a ledger whose lookups for one account hang.
type hangingLookups struct{ *ledger }

func (l hangingLookups) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet && r.Header.Get("X-Account") == "slow" {
		<-r.Context().Done()
		return
	}
	l.ledger.ServeHTTP(w, r)
}

// TestLookupsDoNotStarve verifies that new lookups that hang do not prevent an older one that would succeed.
func TestLookupsDoNotStarve(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		l := &ledger{fail: func(string, string, int) string { return "after" }}
		startLedgerBehind(t, l, hangingLookups{l})
		table := newHookedKeeper()
		g := startLedgerGateway(t, table, l, nil, nil)
		for i := range 150 { // for 5 minutes
			pay(g, "slow", "a", strconv.Itoa(i), nil)
			if i < 10 {
				pay(g, "acme", "a", strconv.Itoa(i), nil)
			}
			time.Sleep(2 * time.Second)
		}
		for i := range 10 {
			if state := stateOf(t, table, "acme", strconv.Itoa(i)); state != onced.StateCompleted {
				t.Errorf("record %d is %s", i, state)
			}
		}
	})
}

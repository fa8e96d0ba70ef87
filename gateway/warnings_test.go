package gateway

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/lab/testenv"
)

// detectorTest is a gateway with only a detector.
type detectorTest struct {
	g     *Gateway
	meter *countingMeter
	log   *logBuffer
}

func newDetectorTest() *detectorTest {
	w := &detectorTest{meter: &countingMeter{}, log: newLogBuffer()}
	w.g = &Gateway{Deps: Deps{Meter: w.meter}}
	return w
}

// reserve calls the detector like a request that has received a reservation.
func (w *detectorTest) reserve(tenant, key, payload string, change func(*operation)) {
	o := &operation{
		g: w.g, cfg: &activeConfig{Settings: &routes.Settings{DetectWindow: time.Minute}}, policy: &routes.Policy{Match: "POST /charge"}, body: []byte("{}"),
		id: onced.ID{Tenant: tenant, Key: onced.Key(key)}, fingerprint: payload,
	}
	o.log = slog.New(slog.NewTextHandler(w.log, nil)).With("tenant", tenant, "key_digest", o.id.Digest())
	if change != nil {
		change(o)
	}
	o.detectRetry()
}

func (w *detectorTest) expect(t *testing.T, tenant string, suspected, logged int64) {
	t.Helper()
	if got := w.meter.count("suspected " + tenant); got != suspected {
		t.Fatalf("%d requests of %s were suspected, want %d", got, tenant, suspected)
	}
	if got := int64(strings.Count(w.log.String(), "the same payload")); got != logged {
		t.Fatalf("%d lines, want %d:\n%s", got, logged, w.log)
	}
}

func TestDetectRetry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		w := newDetectorTest()
		w.reserve("acme", "k1", "p", nil)
		time.Sleep(59 * time.Second)
		w.reserve("acme", "k2", "p", nil)
		w.expect(t, "acme", 1, 1)
		line := w.log.String()
		for _, want := range []string{"level=WARN", "tenant=acme", "key_digest=" + onced.ID{Tenant: "acme", Key: "k2"}.Digest(), "earlier_key_digest=" + onced.ID{Tenant: "acme", Key: "k1"}.Digest(), `route="POST /charge"`} {
			if !strings.Contains(line, want) {
				t.Errorf("no %s in %s", want, line)
			}
		}
		time.Sleep(59 * time.Second) // since the latest request
		w.reserve("acme", "k3", "p", nil)
		w.expect(t, "acme", 2, 1)
		time.Sleep(time.Minute)
		w.reserve("acme", "k4", "p", nil) // after the window
		w.expect(t, "acme", 2, 1)
		time.Sleep(time.Second)
		w.reserve("acme", "k5", "p", nil)
		w.expect(t, "acme", 3, 2)
	})
}

// TestDetectRetryIgnores verifies that other requests are not reported as retries with a new key.
func TestDetectRetryIgnores(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		w := newDetectorTest()
		w.reserve("acme", "k1", "p", nil)
		w.reserve("acme", "k1", "p", nil) // the same key, which was released
		w.reserve("acme", "k2", "q", nil) // another payload
		w.reserve("other", "k3", "p", nil)
		for i := range 3 {
			w.reserve("acme", fmt.Sprint("empty", i), "e", func(o *operation) { o.body = nil })
			w.reserve("acme", fmt.Sprint("none", i), "n", func(o *operation) { o.policy.IgnoresBody = true })
			w.reserve("acme", fmt.Sprint("off", i), "o", func(o *operation) { o.cfg.DetectWindow = 0 })
		}
		w.expect(t, "acme", 0, 0)
		w.expect(t, "other", 0, 0)
	})
}

// TestDetectRetryMemory verifies that the memory is limited, and that a busy tenant does not affect the
// detection for others.
func TestDetectRetryMemory(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		w := newDetectorTest()
		const quiet = 1000
		for i := range quiet {
			w.reserve("quiet", fmt.Sprint("a", i), fmt.Sprint("p", i), nil)
		}
		time.Sleep(time.Second)
		for i := range 5 * maxDetectorRequests {
			w.g.detector.check(onced.ID{Tenant: "flood", Key: "k"}, fmt.Sprint(i), time.Minute)
			if w.g.detector.total > maxDetectorRequests {
				t.Fatalf("the detector remembers %d requests", w.g.detector.total)
			}
		}
		for i := range quiet {
			w.reserve("quiet", fmt.Sprint("b", i), fmt.Sprint("p", i), nil)
		}
		if got := w.meter.count("suspected quiet"); got < quiet*99/100 {
			t.Fatalf("of %d retries with new keys, only %d were detected", quiet, got)
		}
	})
}

func TestSuspectedRetriesRun(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	m := &countingMeter{}
	gw := startGateway(t, up, Deps{Meter: m}, Route{Match: "POST /charge"}, Route{Match: "POST /any", Fingerprint: routes.Fingerprint{Body: fingerprint.None}},
		Route{Match: "POST /only", Fingerprint: routes.Fingerprint{OnlyFields: []string{"/amount"}}})
	for i := range 3 {
		gw.send(charge(fmt.Sprint("k", i), "x")).expect(t, 201, "").replayed(t, "false")
		gw.send(charge(fmt.Sprint("k", i), "x")).expect(t, 201, "").replayed(t, "true")
		gw.send(post("/any", fmt.Sprint("n", i), "x")).expect(t, 201, "")
		gw.send(post("/only", fmt.Sprint("o", i), fmt.Sprintf(`{"amount":1,"order":%d}`, i))).expect(t, 201, "")
	}
	if got := m.count("suspected acme"); got != 2 {
		t.Fatalf("%d requests were suspected, want 2: %v", got, m)
	}
	gw.expectRuns(9)
}

func TestUnmatchedRequests(t *testing.T) {
	log := newLogBuffer()
	gw := startGateway(t, startUpstream(t, respondWith("HTTP/1.1 201 Created\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")), Deps{Logger: slog.New(slog.NewTextHandler(log, nil))},
		Route{Match: "POST /orders/:id/pay"}, Route{Match: "POST /search", Key: "off"})
	for range 2 {
		gw.send(post("/orders/7/pay", "k", "x"))
	}
	gw.expectRuns(1)
	for _, request := range []string{
		post("/order/7/pay?card=1", "k", "x"), post("/order/8/pay", "k", "x"),
		post("/search", "k", "x"), post("/login", "", "x"), strings.Replace(post("/orders", "k", ""), "POST", "GET", 1),
	} {
		gw.send(request).expect(t, 201, "")
	}
	if got := fmt.Sprint(gw.g.RecentCounts().Unmatched); got != "[{POST /order/{id}/pay 2}]" {
		t.Errorf("got %s", got)
	}
	if log.count("matches no route") != 1 || log.count(`request="POST /order/{id}/pay"`) != 1 {
		t.Errorf("got the log\n%s", log)
	}
}

func TestMiddlewareBehindTheGateway(t *testing.T) {
	for _, c := range []struct {
		scope  string
		guard  onced.Guard
		status int
	}{{"", onced.Guard{}, 504}, {"shop", onced.Guard{Label: "order", Name: "POST /orders/{}/pay"}, 409}, {"shop", onced.Guard{}, 200}} {
		keeper := newHookedKeeper()
		service := httptest.NewServer(client.Middleware(keeper, client.Options{
			Account: client.HeaderAccount("X-Account"), Scope: func(*http.Request) string { return c.scope }, OncePer: c.guard,
			Labels: func(*http.Request) (client.Labels, error) { return client.Labels{"order": 7}, nil },
		})(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})))
		t.Cleanup(service.Close)
		var log bytes.Buffer
		g, err := New(Config{Upstream: service.URL, Tenant: "header:X-Account", Routes: []Route{payOnce}},
			Deps{Keeper: keeper, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		if err != nil {
			t.Fatal(err)
		}
		s := &till{t: t, g: g}
		s.pay("a").want(c.status)
		s.stop()
		if strings.Contains(log.String(), "its own scope") != (c.status != 200) {
			t.Errorf("%+v: the log is %q", c, &log)
		}
	}
}

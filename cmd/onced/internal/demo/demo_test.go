package demo

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
)

func TestWorkload(t *testing.T) {
	for _, c := range []struct{ orders, repeats, lost int }{{8000, 4000, 2000}, {10, 0, 0}, {3, 7, 1}, {1, 4, 0}} {
		w := newWorkload(c.orders, c.repeats, "k")
		seen, lost := map[int]int{}, 0
		for _, r := range w.requests {
			if r.repeat != (seen[r.order] > 0) || r.repeat && r.loss != notLost {
				t.Fatalf("%v: request %+v after %d others", c, r, seen[r.order])
			}
			if r.loss != notLost {
				lost++
			}
			seen[r.order]++
		}
		if len(w.requests) != c.orders+c.repeats || len(seen) != c.orders || lost != c.lost {
			t.Errorf("%v: %d requests, %d orders, %d lost responses", c, len(w.requests), len(seen), lost)
		}
		for _, r := range w.requests {
			if r.loss != notLost && seen[r.order] < 2 {
				t.Errorf("%v: order %d loses its response and is not repeated", c, r.order)
			}
		}
	}
}

// TestRetries verifies how a client reacts to a sequence of responses.
func TestRetries(t *testing.T) {
	problem := func(status int, code, retry string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/problem+json")
			w.WriteHeader(status)
			w.Write([]byte(`{"code":"` + code + `","retry":"` + retry + `"}`))
		}
	}
	created := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(201) }
	disconnect := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	badGateway := func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "bad gateway", http.StatusBadGateway) }
	for _, c := range []struct {
		name      string
		responses []http.HandlerFunc
		failure   string
	}{
		{"success", []http.HandlerFunc{created}, ""},
		{"in progress", []http.HandlerFunc{problem(409, "request_in_progress", "same_key"), created}, ""},
		{"unavailable", []http.HandlerFunc{problem(503, "unavailable", "same_key"), created}, ""},
		{"connection lost", []http.HandlerFunc{disconnect, created}, ""},
		{"no problem document", []http.HandlerFunc{badGateway, created}, ""},
		{"conflict", []http.HandlerFunc{problem(409, "idempotency_conflict", "fix")}, "idempotency_conflict"},
		{"stop", []http.HandlerFunc{problem(409, "response_not_kept", "stop")}, "response_not_kept"},
		{"late response", []http.HandlerFunc{problem(504, "outcome_unknown", "same_key"), created}, ""},
		{"unknown", []http.HandlerFunc{problem(504, "outcome_unknown", "same_key"), problem(409, "outcome_unknown", "same_key"),
			problem(409, "outcome_unknown", "stop")}, "outcome_unknown"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var n atomic.Int64
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { c.responses[n.Add(1)-1](w, r) }))
			defer server.Close()
			got := newCustomers([]string{server.URL}, Options{Concurrency: 1}).send(t.Context(), 0, "k", harness.Order{}, notLost, func() {})
			if got.failure != c.failure || (got.response == nil) != (c.failure != "") || int(n.Load()) != len(c.responses) {
				t.Errorf("%+v after %d requests", got, n.Load())
			}
		})
	}
}

func TestRetryAfter(t *testing.T) {
	r := &http.Response{StatusCode: 503, Header: http.Header{"Retry-After": {"7"}}}
	if p := newProblem(r, []byte(`{"code":"unavailable","retry":"same_key"}`)); p.delay != 7*time.Second {
		t.Errorf("delay %s", p.delay)
	}
}

// TestProviderChargesEveryRequest sends a workload directly to the provider. Every repeat is a
// second charge.
func TestProviderChargesEveryRequest(t *testing.T) {
	p, err := harness.NewProvider("127.0.0.1:0", time.Millisecond)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	w := newWorkload(60, 40, "k")
	newCustomers([]string{p.URL()}, Options{Concurrency: 8}).run(t.Context(), &w, nil, func() {})
	local := p.Ledger()
	remote, err := harness.ReadLedger(t.Context(), p.URL())
	if err != nil || local.ChargedTwice() != 40 || local.Total() != 100 || !cmp.Equal(local, remote) {
		t.Errorf("%d charges, %d charged twice, %v", local.Total(), local.ChargedTwice(), err)
	}
}

// TestIdleLatencies verifies that the targets take turns, that no request can be a replay, and that failures do not count.
func TestIdleLatencies(t *testing.T) {
	for limit, rounds := range map[time.Duration]int{time.Hour: idleRounds, 0: 1} {
		var mu sync.Mutex
		turns, keys := "", map[string]bool{}
		target := func(name string, status int, body string) *customers {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				mu.Lock()
				defer mu.Unlock()
				turns += name
				keys[r.Header.Get("Idempotency-Key")] = true
				time.Sleep(time.Millisecond) // so that the latency is not rounded to 0
				w.WriteHeader(status)
				w.Write([]byte(body))
			}))
			t.Cleanup(server.Close)
			return newCustomers([]string{server.URL}, Options{Concurrency: 1})
		}
		got := idleLatencies(t.Context(), limit, target("a", 201, ""), target("b", 504, `{"code":"outcome_unknown","retry":"stop"}`))
		if turns != strings.Repeat("ab", rounds) || len(keys) != 2*rounds || got[0] == 0 || got[1] != 0 {
			t.Errorf("limit %s: turns %q, %d keys, medians %v", limit, turns, len(keys), got)
		}
	}
}

func TestMedian(t *testing.T) {
	if got := median([]time.Duration{time.Second, time.Millisecond, 2460 * time.Microsecond, 0, time.Minute}); got != 2500*time.Microsecond {
		t.Errorf("median %s, want 2.5ms", got)
	}
}

// records is a Keeper that returns only these records.
type records struct {
	onced.Keeper
	byKey map[onced.Key]onced.Record
}

func (r records) Get(_ context.Context, get onced.GetRequest) (onced.Record, error) {
	record, ok := r.byKey[get.Key]
	if !ok {
		return record, onced.Problemf(onced.CodeKeyNotFound, "no record")
	}
	return record, nil
}

func TestVerify(t *testing.T) {
	completed := func(w *workload, charge string) onced.Record {
		return onced.Record{State: onced.StateCompleted, Response: &onced.Response{
			Status: 201, Headers: []onced.Header{{Name: "location", Value: "/charges/" + charge}}, Body: harness.ChargeBody(charge, w.order(0)),
		}}
	}
	for _, c := range []struct {
		name    string
		charges []string
		client  string // charge in the response that the client received
		record  func(w *workload) (onced.Record, bool)
		want    string
	}{
		{"correct", []string{"c1"}, "c1", func(w *workload) (onced.Record, bool) { return completed(w, "c1"), true }, ""},
		{"charged twice", []string{"c1", "c2"}, "c1", func(w *workload) (onced.Record, bool) { return completed(w, "c1"), true }, "was charged 2 times"},
		{"wrong response", []string{"c1"}, "c2", func(w *workload) (onced.Record, bool) { return completed(w, "c1"), true }, "a client has the response"},
		{"wrong record", []string{"c1"}, "c1", func(w *workload) (onced.Record, bool) { return completed(w, "c2"), true }, "the cluster has the response"},
		{"never charged", nil, "c1", func(w *workload) (onced.Record, bool) { return completed(w, "c1"), true }, "was never charged"},
		{"missing record", []string{"c1"}, "c1", func(*workload) (onced.Record, bool) { return onced.Record{}, false }, "could not be read"},
		{"response lost", []string{"c1"}, "c1", func(*workload) (onced.Record, bool) { return onced.Record{State: onced.StateUnknown}, true }, "is lost"},
		{"no response", []string{"c1"}, "", func(w *workload) (onced.Record, bool) { return completed(w, "c1"), true }, "did not get a response"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorkload(1, 0, "k")
			r := result{failure: "timeout"}
			if c.client != "" {
				r = result{response: &response{201, "/charges/" + c.client, string(harness.ChargeBody(c.client, w.order(0)))}}
			}
			cluster := records{byKey: map[onced.Key]onced.Record{}}
			if record, ok := c.record(&w); ok {
				cluster.byKey[onced.Key(w.key(0))] = record
			}
			f := verify(t.Context(), &w, []result{r}, &harness.Ledger{Charges: map[string][]string{w.key(0): c.charges}}, cluster, 1)
			if all := strings.Join(f.errors, "\n"); !strings.Contains(all, c.want) || c.want == "" && all != "" {
				t.Errorf("errors %q, want %q", all, c.want)
			}
		})
	}
}

func TestReport(t *testing.T) {
	latency := func(ms int) *harness.Histogram {
		h := new(harness.Histogram)
		h.Add(time.Duration(ms) * time.Millisecond)
		return h
	}
	r := &report{
		Options: Options{Keys: 8000, Repeats: 4000, Charge: 30 * time.Millisecond, Concurrency: 64},
		without: column{charges: 12000, chargedTwice: 4000, first: latency(31), repeat: latency(31), idle: 30400 * time.Microsecond},
		with:    column{charges: 7999, first: latency(35), repeat: latency(2), idle: 32500 * time.Microsecond},
		killed:  "n1", next: "n3", failover: 640 * time.Millisecond, reused: 80,
		findings: &findings{unknownCharged: 6, unknownNotCharged: 1},
	}
	r.with.repeat.Add(4200 * time.Millisecond)
	want := `
8,000 customers pay for one order each, and 4,000 requests are repeats:
a customer clicks twice, or a client retries because it lost the response.
The payment provider charges for every request that reaches it.

This demo sends the requests directly to the provider first, and then
through a cluster of three onced nodes. It takes about 25 seconds.


                                  without onced          with onced
Orders                                    8,000               8,000
Requests                                 12,000              12,000
Charges                                  12,000               7,999
Customers charged twice                   4,000                   0
Latency when idle (median)              30.4 ms             32.5 ms
Latency under load (median / p99)
  first request                      31 / 31 ms          35 / 35 ms
  repeated request                   31 / 31 ms      2.0 / 4,200 ms

When idle, with one request at a time, onced adds 2.1 ms.
Under load, requests also wait for this machine's cores and disk, which the
three nodes share with 64 concurrent clients. See docs/performance.md.

Halfway, the demo killed n1, the leader of the three nodes. New payments
paused until n3 took over, 0.6 s later. Interrupted payments waited longer:
onced let them time out, and asked the provider whether they had happened.
The latency under load includes these waits. The slowest request took 4.2 s.

Unknown outcomes: 7. The nodes could not find out in time whether these
payments had happened. onced does not guess: it tells the clients to stop,
and does not charge the customers again. According to the provider,
6 of them were charged.

Checked: every response matches the provider's ledger, and onced rejected
80 of 80 requests that reused a key for a different amount.

onced: 0 customers charged twice. Without it: 4,000.
`
	if diff := cmp.Diff(want, r.introduction()+r.String()); diff != "" {
		t.Error(diff)
	}
	r.with.idle = 0
	if text := r.String(); strings.Contains(text, "idle") {
		t.Errorf("the report has a latency that was not measured:\n%s", text)
	}
	r.findings.add("k was charged 2 times")
	r.with.chargedTwice = 1
	if text := r.String(); !strings.Contains(text, "ERROR: k was charged 2 times") || !strings.Contains(text, "FAILED: onced charged 1 ") {
		t.Error(text)
	}
}

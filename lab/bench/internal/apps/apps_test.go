package apps

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/report"
)

func TestFaultyApplicationsAreRejected(t *testing.T) {
	for name, c := range map[string]struct {
		protection                  protection
		status, charges, overcharge int // for every request, including retries
		want                        string
	}{
		"correct":              {unprotected, 201, 1, 0, "<nil>"},
		"wrong status":         {unprotected, 503, 1, 0, "status 503 instead of 201"},
		"another's response":   {unprotected, 201, 1, 1, "wrong response"},
		"handler does not run": {unprotected, 201, 0, 0, "ran 0 times instead of 5"},
		"onced is not in use":  {byOnced, 201, 1, 0, "ran 10 times instead of 5"},
		"Redis is not in use":  {byRedis, 201, 1, 0, "status 201 instead of 409"},
	} {
		t.Run(name, func(t *testing.T) {
			var charges atomic.Int64
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/status" {
					fmt.Fprintf(w, `{"charges":%d}`, charges.Load())
					return
				}
				var order struct{ Amount int }
				if err := json.NewDecoder(r.Body).Decode(&order); err != nil {
					t.Error(err)
				}
				charges.Add(int64(c.charges))
				w.WriteHeader(c.status)
				fmt.Fprintf(w, `{"amount":%d,"note":%q}`, order.Amount+c.overcharge, note)
			}))
			defer server.Close()
			addr := server.Listener.Addr().String()
			v := newVariant("fake", c.protection, addr, &shop{addr: addr, process: &harness.Process{}}, nil)
			err := v.exercise(t.Context(), harness.LoadOptions{Callers: 2, Count: 5})
			if err == nil {
				err = v.verifyRetries()
			}
			if !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("got %v, want %s", err, c.want)
			}
		})
	}
}

func TestFiguresAreComparedWithinEachRun(t *testing.T) {
	r := &report.Report{Systems: []string{bare, withRedis, baseline, current}}
	for _, costs := range [][]time.Duration{{1, 2, 8, 4}, {5, 10, 60, 30}, {2, 3, 24, 12}} {
		samples := map[string]*sample{}
		for i, name := range r.Systems {
			cost := costs[i] * time.Millisecond
			samples[name] = &sample{app: 3 * cost, stores: cost, elapsed: time.Second, latencies: []time.Duration{time.Second, 0, cost}}
		}
		if err := checkSamples(samples); err != nil {
			t.Fatal(err)
		}
		addRun(r, "Load", samples)
	}
	for _, want := range []string{
		"application's CPU time, µs per request | 2,000 (1,000–5,000) |",
		"application's CPU time ÷ Redis | – | – | 6 (4–8) | 3 (2–4) |\n",
		"application's CPU time ÷ baseline | – | – | – | 0.500 |\n",
		"added latency, p50, ms | – | 1 (1–5) | 22 (7–55) | 10 (3–25) |\n",
	} {
		if !strings.Contains(r.Markdown(), want) {
			t.Errorf("%q is missing from\n%s", want, r.Markdown())
		}
	}
}

func TestCPUTimeAgreesWithGetrusage(t *testing.T) {
	used := func() time.Duration {
		var usage syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
			t.Fatal(err)
		}
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	least := used()
	got, err := cpuTime([]int{os.Getpid()})
	most := used() + 2*time.Microsecond // both parts are rounded down
	if err != nil || got < least || got > most {
		t.Errorf("got %s and %v, want %s to %s", got, err, least, most)
	}
}

func TestRowNamesAMissedTarget(t *testing.T) {
	f := Feature{Name: "once", Peer: "Plain calls", Target: 3, subject: side{items: 1}}
	for want, after := range map[string][]float64{
		"| once | Plain calls | – | 3 (2–9) | 3 | 50 |\n":          {2, 3, 9},
		"| once | Plain calls | – | 4 (2–9) | 3 (missed) | 50 |\n": {2, 4, 9},
	} {
		if got := (Ratios{Feature: f, After: after, Micros: []float64{50 * workerCalls}}).Row(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

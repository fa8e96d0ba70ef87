package metrics

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
)

// TestReserves checks that every reserve adds to at most one counter.
func TestReserves(t *testing.T) {
	for _, byTenant := range []bool{false, true} {
		m := New(Options{Registry: prometheus.NewRegistry(), ByTenant: byTenant})
		k := m.Keeper(fsmtest.NewKeeper(func() onced.Instant { return 1 }))
		ctx := context.Background()
		reserve := func(tenant string, key onced.Key, owner, fingerprint string) {
			_, _ = k.Reserve(ctx, onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: key}, Owner: owner, Fingerprint: fingerprint})
		}
		complete := func(tenant string, key onced.Key, token onced.Token, r *onced.Response) {
			if _, err := k.Complete(ctx, onced.CompleteRequest{ID: onced.ID{Tenant: tenant, Key: key}, Token: token, Response: r, Unknown: r == nil}); err != nil && token != 0 {
				t.Fatal(err)
			}
		}
		reserve("a", "k", "o1", "f")
		reserve("a", "k", "o1", "f") // repeated: counted before
		reserve("a", "k", "o2", "f") // in progress
		reserve("a", "k", "o3", "g") // conflict
		complete("a", "k", 1, &onced.Response{Status: 200})
		reserve("a", "k", "o4", "f") // replayed
		reserve("b", "k", "o1", "f")
		complete("b", "k", 2, nil)
		reserve("b", "k", "o2", "f") // unknown
		reserve("b", "", "o2", "f")  // invalid: no counter
		m.Request(t.Context(), "reserve", "reserved", time.Second)
		m.Operation("renew", "ok")
		m.Gateway(t.Context(), "POST /charge", "executed", time.Second)
		m.RedisCommand("set", "ok")
		m.RedisConnections(2)
		m.RedisConnections(-1)

		w := httptest.NewRecorder()
		m.Handler().ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
		wants := []string{`onced_executed_total 2`, `onced_in_progress_total 1`, `onced_conflicts_total 1`, `onced_replayed_total 1`, `onced_unknown_total 1`}
		if byTenant {
			wants = []string{`onced_executed_total{tenant="a"} 1`, `onced_executed_total{tenant="b"} 1`, `onced_in_progress_total{tenant="a"} 1`,
				`onced_conflicts_total{tenant="a"} 1`, `onced_replayed_total{tenant="a"} 1`, `onced_unknown_total{tenant="b"} 1`}
		}
		complete("a", "k", 0, &onced.Response{Status: 200}) // invalid: not measured
		if got := m.Traffic(); got.Executed != 2 || got.Replayed != 1 || got.Refused != 2 || got.Unknown != 1 ||
			got.WriteLatency[0].LeMs != 0.28 || got.WriteLatency[len(got.WriteLatency)-1] != (admin.LatencyBucket{LeMs: 10_000, Count: 2}) {
			t.Errorf("by tenant %t: got the traffic %+v", byTenant, got)
		}
		wants = append(wants, `onced_write_duration_seconds_count 2`, `onced_request_duration_seconds_sum{call="reserve",outcome="reserved"} 1`, `onced_batch_operations_total{call="renew",outcome="ok"} 1`,
			`onced_gateway_request_duration_seconds_sum{outcome="executed",route="POST /charge"} 1`,
			`onced_redis_commands_total{command="set",outcome="ok"} 1`, `onced_redis_connections 1`)
		for _, want := range wants {
			if !strings.Contains(w.Body.String(), want+"\n") {
				t.Errorf("by tenant %t: %s is missing in\n%s", byTenant, want, w.Body)
			}
		}
	}
}

// TestNames checks the naming conventions of Prometheus.
func TestNames(t *testing.T) {
	registry := prometheus.NewRegistry()
	m := New(Options{Registry: registry})
	m.Request(t.Context(), "c", "o", 1)
	m.Operation("c", "o")
	m.Gateway(t.Context(), "r", "o", 1)
	m.Probe("r", "found")
	m.RedisCommand("set", "ok")
	families, err := registry.Gather()
	if err != nil || len(families) < 10 {
		t.Fatalf("%d families, %v", len(families), err)
	}
	for _, f := range families {
		name, kind := f.GetName(), f.GetType().String()
		if !strings.HasPrefix(name, "onced_") || f.GetHelp() == "" || strings.HasSuffix(name, "_total") != (kind == "COUNTER") ||
			strings.HasSuffix(name, "_seconds") != (kind == "HISTOGRAM") {
			t.Errorf("%s is a %s: %s", name, kind, f.GetHelp())
		}
	}
}

type unreachable struct{ onced.Keeper }

func (unreachable) Reserve(context.Context, onced.ReserveRequest) (onced.ReserveResult, error) {
	return onced.ReserveResult{}, onced.Problemf(onced.CodeUnavailable, "no node responds")
}

// TestUnavailable checks that a failed reserve counts, unless its caller has canceled it.
func TestUnavailable(t *testing.T) {
	m := New(Options{Registry: prometheus.NewRegistry()})
	ctx, cancel := context.WithCancel(t.Context())
	m.Keeper(unreachable{}).Reserve(ctx, onced.ReserveRequest{})
	cancel()
	m.Keeper(unreachable{}).Reserve(ctx, onced.ReserveRequest{})
	w := httptest.NewRecorder()
	m.Handler().ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	if !strings.Contains(w.Body.String(), "\nonced_unavailable_total 1\n") {
		t.Errorf("want 1 unavailable reserve in\n%s", w.Body)
	}
}

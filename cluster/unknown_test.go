package cluster_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
)

// TestUnknownKeys checks what a cluster says about a record whose holder has died, and about
// records whose outcome was reported as unknown.
func TestUnknownKeys(t *testing.T) {
	log := &logBuffer{}
	registries := map[string]*prometheus.Registry{}
	adjust := func(cfg *cluster.Config) {
		slowHeartbeats(cfg)
		registries[cfg.NodeID] = prometheus.NewRegistry()
		cfg.Registry, cfg.Logger = registries[cfg.NodeID], slog.New(slog.NewTextHandler(log, nil))
	}
	logged := func(text string) int { return strings.Count(log.String(), text) }
	inVirtualTime(t, adjust, func(c *virtualCluster) {
		const route = "POST /pay"
		c.reserve(onced.ReserveRequest{ID: id("died"), Lease: 5 * time.Second, Route: route, Request: "POST /pay?x=1"})
		c.reserve(onced.ReserveRequest{ID: id("running"), Lease: hour, Route: route})
		c.reserve(onced.ReserveRequest{ID: onced.ID{Tenant: "t", Scope: "onced:gateway", Key: "k"}, Lease: time.Second, Route: route})
		time.Sleep(time.Minute)
		for i := range c.nodes {
			unknown := c.nodes[i].LocalStatus().UnknownKeys
			if len(unknown) != 1 || unknown[0].Route != route || unknown[0].Count != 1 || time.Since(unknown[0].Since.Time()).Round(time.Second) != 55*time.Second {
				t.Errorf("n%d: got %+v, want one unknown key of %s for 55 s", i+1, unknown, route)
			}
			got := gauges(t, registries[c.peers[i].ID], route)
			if age := got["onced_unknown_oldest_seconds"]; got["onced_unknown_keys"] != 1 || age < 50 || age > 56 {
				t.Errorf("n%d: got the metrics %v, want 1 key for 55 s", i+1, got)
			}
		}
		const line = `level=WARN msg="the outcome of an operation is unknown"`
		want := line + ` tenant=t key_digest=` + id("died").Digest() + ` route="POST /pay" attempt=1 ` +
			`reason="the lease ended before the gateway or client that ran the operation reported the outcome" since=`
		if logged(want) != 1 || logged(line) != 1 {
			t.Errorf("got %d lines, want one with %s in\n%s", logged(line), want, log.String())
		}

		for i := range 120 {
			r := c.reserve(onced.ReserveRequest{ID: id(fmt.Sprint(i)), Route: fmt.Sprintf("POST /%d", i)})
			report := onced.CompleteRequest{ID: r.ID, Token: r.Token, Unknown: true, Reason: "the upstream returned 500"}
			if _, err := c.nodes[1].Complete(context.Background(), report); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute)
		unknown := c.nodes[2].LocalStatus().UnknownKeys
		if last := unknown[0]; len(unknown) != 101 || last.Route != "other" || last.Count != 21 {
			t.Errorf("got %d routes and first %+v, want 21 keys of other routes after 100", len(unknown), last)
		}
		if logged(line) != 51 || logged(`msg="the outcomes of further operations are unknown" count=70`) != 1 {
			t.Errorf("got %d lines, want 51 and the number of further records", logged(line))
		}

		c.changeLeader()
		time.Sleep(time.Minute)
		if logged(line) != 101 {
			t.Errorf("got %d lines, want those of the new leader too", logged(line))
		}
	})
}

// gauges returns the values of the metrics with a route, by name.
func gauges(t *testing.T, registry *prometheus.Registry, route string) map[string]float64 {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]float64{}
	for _, f := range families {
		for _, m := range f.Metric {
			if len(m.Label) == 1 && m.Label[0].GetName() == "route" && m.Label[0].GetValue() == route {
				values[f.GetName()] = m.Gauge.GetValue()
			}
		}
	}
	return values
}

package cluster_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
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

func TestGroupsLeaveTimeForLookups(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		time.Sleep(time.Minute) // for the feature level
		for name, lookup := range map[string]bool{"POST /plain": false, "POST /lookup": true} {
			route := routelist.Route{Name: name, Match: name, Lookup: lookup, RetentionMs: 3_600_000, LeaseMs: 1000, TimeoutMs: 1000}
			if _, err := c.nodes[0].Routes().ClaimRoutes(c.t.Context(), []routelist.RouteClaim{{Route: route, Purpose: routelist.ClaimUse}}); err != nil {
				c.t.Fatal(err)
			}
			c.reserve(onced.ReserveRequest{ID: id(route.Digest()), Lease: time.Second, Route: name, RouteDigest: route.Digest(), Timeout: 5 * time.Minute})
		}
		c.reserve(onced.ReserveRequest{ID: id("m"), Lease: time.Second, Route: "middleware", Timeout: time.Second, Lookup: &onced.Lookup{Name: "find"}})
		wantAfter := func(wait time.Duration, want ...string) {
			time.Sleep(wait)
			var got []string
			for _, g := range c.nodes[1].LocalStatus().UnknownGroups {
				got = append(got, g.Route)
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				c.t.Errorf("got %q, want %q", got, want)
			}
		}
		wantAfter(30*time.Second, "POST /plain")
		wantAfter(6*time.Minute, "POST /plain", "middleware")
		wantAfter(5*time.Minute, "POST /lookup", "POST /plain", "middleware")
	})
}

// wantUnconfirmed verifies that each node reports these keys, and is healthy nevertheless.
func (c *virtualCluster) wantUnconfirmed(keys ...string) {
	c.t.Helper()
	time.Sleep(5 * time.Second)
	for _, n := range c.nodes {
		s := n.Status(c.t.Context())
		s.Assess(time.Now())
		same := slices.EqualFunc(s.UnconfirmedOrders.Latest, keys, func(o admin.UnconfirmedOrder, key string) bool { return o.KeyDigest == id(key).Digest() })
		if !same || s.UnconfirmedOrders.Count != len(keys) || s.Health != admin.Healthy {
			c.t.Fatalf("%s: got %+v and the problems %q, want %q", s.NodeID, s.UnconfirmedOrders, s.Problems, keys)
		}
	}
}

func TestUnconfirmedOrders(t *testing.T) {
	log := &logBuffer{}
	inVirtualTime(t, func(cfg *cluster.Config) {
		slowHeartbeats(cfg)
		cfg.Logger = slog.New(slog.NewTextHandler(log, nil))
	}, func(c *virtualCluster) {
		paid, _ := c.wantPayment(paying("first click", "1"), onced.OrderUnpaid, "")
		c.complete(paid, 201)
		c.wantPayment(paying("second click", "1"), onced.OrderPaid, onced.CodeGuardDone)
		c.wantUnconfirmed()

		held := map[string]onced.Record{}
		for _, key := range []string{"checked", "refunded", "slow"} {
			r := paying(key, "secret-"+key)
			r.Request, r.Retention, r.Tombstone = "POST /secret-path", 5*time.Minute, time.Minute
			held[key], _ = c.wantPayment(r, onced.OrderUnpaid, "")
			time.Sleep(20 * time.Second)
			c.wantPayment(paying("retry", "secret-"+key), onced.OrderPaid, onced.CodeGuardDone)
		}
		c.wantUnconfirmed("slow", "refunded", "checked")
		if text := log.String(); strings.Count(text, "an order is unconfirmed") != 3 || strings.Contains(text, "secret-") {
			t.Errorf("want one line for each order, without a secret, in\n%s", text)
		}
		for i := range c.nodes {
			c.restart(i)
			time.Sleep(20 * time.Second)
		}
		c.wantUnconfirmed("slow", "refunded", "checked")

		c.complete(held["slow"], 201)
		again, _ := c.wantPayment(paying("again", "secret-refunded"), onced.OrderFailed, "")
		c.complete(again, 201)
		time.Sleep(10 * time.Minute) // Its retention and its tombstone would be over.
		c.wantUnconfirmed("checked")

		check := func(node int, who string) error {
			_, err := c.nodes[node].Check(c.t.Context(), admin.CheckRequest{ID: id("checked"), Who: who, Reason: "shipped"})
			return err
		}
		c.must(check(0, "ann"))
		c.must(check(1, "ann"))
		wantProblem(c.t, check(2, "bob"), onced.CodeStaleToken, `"ann" checked`)
		c.wantDecisions("checked", 1)
		c.wantUnconfirmed()
		c.wantPayment(paying("after the check", "secret-checked"), onced.OrderUnpaid, onced.CodeGuardDone)
	})
}

// TestOlderUnconfirmedOrders upgrades a cluster whose unconfirmed order would expire.
func TestOlderUnconfirmedOrders(t *testing.T) {
	level := uint32(admin.MinLevel)
	inVirtualTime(t, func(cfg *cluster.Config) {
		slowHeartbeats(cfg)
		cfg.SetMaxLevel(level)
	}, func(c *virtualCluster) {
		ctx := c.t.Context()
		r := paying("older", "7")
		r.Retention = 5 * time.Minute
		c.wantPayment(r, onced.OrderUnpaid, "")
		time.Sleep(20 * time.Second)
		c.wantPayment(paying("retry", "7"), onced.OrderPaid, onced.CodeGuardDone)
		c.wantUnconfirmed("older")
		check := admin.CheckRequest{ID: r.ID, Reason: "shipped"}
		_, err := c.nodes[0].Check(ctx, check)
		wantProblem(c.t, err, onced.CodeInvalidRequest, "feature level 14")
		exported, err := c.nodes[0].Export(ctx, "")
		c.must(err)
		exported.Items[0].Checked = true
		_, err = c.nodes[0].Import(ctx, admin.ImportRequest{Items: exported.Items})
		wantProblem(c.t, err, onced.CodeInvalidRequest, "feature level 14")

		level = fsm.Version
		for i := range c.nodes {
			c.restart(i)
		}
		time.Sleep(10 * time.Minute)
		c.wantUnconfirmed("older")
		_, err = c.nodes[0].Check(ctx, check)
		c.must(err)
		c.wantUnconfirmed()
	})
}

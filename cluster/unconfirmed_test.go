package cluster_test

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/internal/admin"
)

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
		for _, key := range []string{"expires", "refunded", "slow"} {
			r := paying(key, "secret-"+key)
			r.Request, r.Retention, r.Tombstone = "POST /secret-path", 5*time.Minute, time.Hour
			held[key], _ = c.wantPayment(r, onced.OrderUnpaid, "")
			time.Sleep(20 * time.Second)
			c.wantPayment(paying("retry", "secret-"+key), onced.OrderPaid, onced.CodeGuardDone)
		}
		c.wantUnconfirmed("slow", "refunded", "expires")
		if text := log.String(); strings.Count(text, "an order is unconfirmed") != 3 || strings.Contains(text, "secret-") {
			t.Errorf("want one line for each order, without a secret, in\n%s", text)
		}
		for i := range c.nodes {
			c.restart(i)
			time.Sleep(20 * time.Second)
		}
		c.wantUnconfirmed("slow", "refunded", "expires")

		c.complete(held["slow"], 201)
		again, _ := c.wantPayment(paying("again", "secret-refunded"), onced.OrderFailed, "")
		c.complete(again, 201)
		c.wantUnconfirmed("expires")
		time.Sleep(4 * time.Minute)
		c.wantUnconfirmed()
	})
}

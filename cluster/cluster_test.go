package cluster_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
)

// TestReplayAfterRestart completes a key on a cluster of one, restarts the node, and replays the
// response.
func TestReplayAfterRestart(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1, nil)
	ctx := context.Background()
	reserved, err := c.nodes[0].Reserve(ctx, onced.ReserveRequest{ID: id("k"), Fingerprint: "f"})
	if err != nil || reserved.Replayed || reserved.Record.Token == 0 || reserved.Record.Owner == "" {
		t.Fatalf("reserve: got %+v, %v", reserved, err)
	}
	if _, err := c.nodes[0].Complete(ctx, onced.CompleteRequest{ID: id("k"), Token: reserved.Record.Token, Response: response("done")}); err != nil {
		t.Fatal(err)
	}
	c.stop(0)
	c.start(0)
	c.waitReady()
	duplicate, err := c.nodes[0].Reserve(ctx, onced.ReserveRequest{ID: id("k"), Fingerprint: "f"})
	if err != nil || !duplicate.Replayed || !duplicate.Record.Response.Equal(response("done")) {
		t.Fatalf("after the restart: got %+v, %v; want a replay", duplicate, err)
	}
}

// TestLeaseEndsWithoutWrites checks that all nodes notice the end of a lease while nothing is
// written.
func TestLeaseEndsWithoutWrites(t *testing.T) {
	inVirtualTime(t, func(*cluster.Config) {}, func(c *virtualCluster) {
		ctx := context.Background()
		const lease = 500 * time.Millisecond
		start := time.Now()
		if _, err := c.nodes[0].Reserve(ctx, onced.ReserveRequest{ID: id("k"), Fingerprint: "f", Lease: lease}); err != nil {
			c.t.Fatal(err)
		}
		for i, n := range c.nodes {
			rec, err := n.Get(ctx, onced.GetRequest{ID: id("k"), Wait: 20 * time.Second})
			if err != nil || rec.State != onced.StateUnknown {
				c.t.Errorf("n%d: got %+v, %v; want the state unknown", i+1, rec, err)
			}
		}
		if took := time.Since(start); took < lease {
			c.t.Errorf("the lease of %v ended after %v", lease, took)
		}
	})
}

// TestNoMajority checks that a reserve fails without a majority and leaves no reservation, and that
// writes continue when the majority is back.
func TestNoMajority(t *testing.T) {
	inVirtualTime(t, func(c *cluster.Config) { c.RequestTimeout = 500 * time.Millisecond }, func(c *virtualCluster) {
		leader := c.leader()
		a, b := (leader+1)%3, (leader+2)%3
		c.stop(a)
		c.stop(b)
		_, err := c.nodes[leader].Reserve(context.Background(), onced.ReserveRequest{ID: id("k"), Fingerprint: "f"})
		if p := onced.AsProblem(err); p.Code != onced.CodeUnavailable || p.RetryAfterSeconds() < 1 {
			c.t.Fatalf("without a majority: got the error %v, want unavailable", err)
		}
		c.start(a)
		waitFor(c.t, "a write", func() error {
			_, err := c.nodes[leader].Reserve(context.Background(), onced.ReserveRequest{ID: id("other"), Fingerprint: "f"})
			return err
		})
		waitFor(c.t, "the first reserve to be canceled", func() error {
			_, err := c.nodes[a].Get(context.Background(), onced.GetRequest{ID: id("k")})
			if onced.CodeOf(err) == onced.CodeKeyNotFound {
				return nil
			}
			return fmt.Errorf("get: %v", err)
		})
		got, err := c.nodes[a].Reserve(context.Background(), onced.ReserveRequest{ID: id("k"), Fingerprint: "f"})
		if err != nil || got.Record.Attempt != 1 {
			c.t.Fatalf("reserving the key again: got %+v, %v; want attempt 1", got, err)
		}
	})
}

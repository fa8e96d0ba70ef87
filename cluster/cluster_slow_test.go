//go:build slow

package cluster_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
)

// TestConcurrentReserves sends 200 identical reserves to three nodes at once. Exactly one must be
// granted, and the others must return request_in_progress.
func TestConcurrentReserves(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, nil)
	for round := range 10 {
		key := id(fmt.Sprintf("round-%d", round))
		var granted atomic.Int64
		var wg sync.WaitGroup
		for i := range 200 {
			wg.Go(func() {
				got, err := c.nodes[i%3].Reserve(context.Background(), onced.ReserveRequest{ID: key, Fingerprint: "f"})
				switch {
				case err == nil && !got.Replayed:
					granted.Add(1)
				case onced.CodeOf(err) != onced.CodeRequestInProgress:
					t.Errorf("got %+v, %v; want request_in_progress", got, err)
				}
			})
		}
		wg.Wait()
		if n := granted.Load(); n != 1 {
			t.Fatalf("round %d: %d of 200 reserves were granted, want 1", round, n)
		}
	}
}

// TestAllNodesReplay completes keys on different nodes. Each node must return the response and
// detect conflicts.
func TestAllNodesReplay(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, nil)
	ctx := context.Background()
	for i := range 3 {
		key := id(fmt.Sprintf("k%d", i))
		reserved, err := c.nodes[i].Reserve(ctx, onced.ReserveRequest{ID: key, Fingerprint: "f"})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.nodes[(i+1)%3].Complete(ctx, onced.CompleteRequest{ID: key, Token: reserved.Record.Token, Response: response("x")}); err != nil {
			t.Fatal(err)
		}
		for j, n := range c.nodes {
			rec, err := n.Get(ctx, onced.GetRequest{ID: key})
			if err != nil || !rec.Response.Equal(response("x")) {
				t.Errorf("get on n%d: got %+v, %v", j+1, rec, err)
			}
			duplicate, err := n.Reserve(ctx, onced.ReserveRequest{ID: key, Fingerprint: "f"})
			if err != nil || !duplicate.Replayed || !duplicate.Record.Response.Equal(response("x")) {
				t.Errorf("duplicate on n%d: got %+v, %v", j+1, duplicate, err)
			}
			if _, err := n.Reserve(ctx, onced.ReserveRequest{ID: key, Fingerprint: "g"}); onced.CodeOf(err) != onced.CodeConflict {
				t.Errorf("other fingerprint on n%d: got the error %v, want a conflict", j+1, err)
			}
		}
	}
}

// TestWaitOnOtherNodes sends duplicates that wait for the running operation to other nodes.
func TestWaitOnOtherNodes(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, nil)
	ctx := context.Background()
	reserved, err := c.nodes[0].Reserve(ctx, onced.ReserveRequest{ID: id("k"), Fingerprint: "f"})
	if err != nil {
		t.Fatal(err)
	}
	errs := make(chan error, 2)
	for i := 1; i < 3; i++ {
		go func() {
			got, err := c.nodes[i].Reserve(ctx, onced.ReserveRequest{ID: id("k"), Fingerprint: "f", Wait: 30 * time.Second})
			if err == nil && !got.Replayed {
				err = fmt.Errorf("granted a second time: %+v", got)
			}
			errs <- err
		}()
	}
	if _, err := c.nodes[0].Complete(ctx, onced.CompleteRequest{ID: id("k"), Token: reserved.Record.Token, Response: response("x")}); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
}

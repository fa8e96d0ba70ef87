//go:build e2e && linux

package cluster

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// TestDuplicates sends many requests for the same keys to all nodes at the same time.
//
// It is not parallel, because its 200 callers can delay every other goroutine of this process by seconds.
func TestDuplicates(t *testing.T) { testDuplicates(t, rig.Short) }

func testDuplicates(t *testing.T, form rig.Form) {
	c := rig.StartCluster(t, nil)
	t.Run("new key", func(t *testing.T) {
		for i := range form.Pick(3, 10) {
			key := fmt.Sprintf("new-%d", i)
			var mu sync.Mutex
			var granted []onced.Record
			reserve := func(ctx context.Context, _, _ int) error {
				r, err := c.Reserve(ctx, rig.Reservation(key, ""))
				if err == nil && !r.Replayed {
					mu.Lock()
					defer mu.Unlock()
					granted = append(granted, r.Record)
				}
				return err
			}
			r := harness.RunLoad(t.Context(), harness.LoadOptions{Callers: 200, Count: 200}, reserve)
			if len(granted) != 1 || r.Errors["request_in_progress"] != 199 {
				t.Fatalf("%d reservations, errors %v", len(granted), r.Errors)
			}
			_, err := c.Complete(t.Context(), onced.CompleteRequest{ID: rig.ID(key), Token: granted[0].Token, Response: rig.Response(i)})
			c.Must(err)
			if r := harness.RunLoad(t.Context(), harness.LoadOptions{Callers: 50, Count: 50}, reserve); r.Failed() > 0 || len(granted) != 1 {
				t.Errorf("after the completion, there are %d reservations, errors %v", len(granted), r.Errors)
			}
		}
	})
	t.Run("end of retention", func(t *testing.T) {
		var keys sync.WaitGroup
		for i := range form.Pick(8, 24) {
			keys.Go(func() { repeatUntilReserved(t, c, fmt.Sprintf("expires-%d", i)) })
		}
		keys.Wait()
	})
	c.Verify(nil)
}

// repeatUntilReserved completes a key and repeats its reserve. Exactly one repeat gets a
// reservation, after the retention period.
func repeatUntilReserved(t *testing.T, c *rig.Cluster, key string) {
	request := rig.Reservation(key, "first")
	request.Retention = time.Second
	first, err := c.Reserve(t.Context(), request)
	if err == nil {
		_, err = c.Complete(t.Context(), onced.CompleteRequest{ID: rig.ID(key), Token: first.Record.Token, Response: rig.Response(2)})
	}
	if err != nil && onced.CodeOf(err) != onced.CodeStaleToken { // a repeated complete can arrive after the retention period
		t.Errorf("%s: %v", key, err)
		return
	}
	granted := ""
	for i, after := 0, 0; after < 10; i++ {
		owner := fmt.Sprintf("%s-%d", key, i)
		r, err := c.Reserve(t.Context(), rig.Reservation(key, owner))
		switch {
		case granted == "" && err == nil && r.Replayed && r.Record.Response.Equal(rig.Response(2)):
		case granted == "" && err == nil && !r.Replayed && r.Record.Attempt == 1:
			granted = owner
		case granted != "" && onced.CodeOf(err) == onced.CodeRequestInProgress:
			after++
		default:
			t.Errorf("%s, reserved by %q: repeat %d returned %+v, %v", key, granted, i, r, err)
			return
		}
	}
}

// TestFloodingTenant has one tenant exceed its rate limit on all nodes. Holders of reservations, of
// this tenant and of another one, can still renew and complete them.
func TestFloodingTenant(t *testing.T) {
	t.Parallel()
	c := rig.StartCluster(t, func(n *harness.Node) { n.Settings["tenant_rate"], n.Settings["tenant_burst"] = 100, 300 })
	held := func(tenant string, i int) onced.ID {
		return onced.ID{Tenant: tenant, Key: onced.Key(fmt.Sprintf("held-%d", i))}
	}
	tokens := map[onced.ID]onced.Token{}
	for _, tenant := range []string{"loud", "quiet"} {
		for i := range 50 {
			r, err := c.Reserve(t.Context(), onced.ReserveRequest{ID: held(tenant, i), Fingerprint: "f", Lease: time.Hour})
			c.Must(err)
			tokens[r.Record.ID] = r.Record.Token
		}
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	limited := make(chan struct{})
	signal := sync.OnceFunc(func() { close(limited) })
	done := make(chan harness.LoadResult, 1)
	go func() {
		done <- harness.RunLoad(ctx, harness.LoadOptions{Callers: 24, Duration: time.Hour}, func(ctx context.Context, caller, i int) error {
			_, err := c.Reserve(ctx, onced.ReserveRequest{ID: onced.ID{Tenant: "loud", Key: onced.Key(fmt.Sprintf("flood-%d", i))}, Fingerprint: "f"})
			if onced.CodeOf(err) == onced.CodeRateLimited {
				signal()
				return nil // does not pause the caller
			}
			return err
		})
	}()
	select {
	case <-limited:
	case <-time.After(rig.Timeout):
		t.Fatal("the rate limit has no effect")
	}
	for key, token := range tokens {
		if _, err := c.Renew(t.Context(), onced.RenewRequest{ID: key, Token: token}); err != nil {
			t.Errorf("renewing %v: %v", key, err)
		}
		if _, err := c.Complete(t.Context(), onced.CompleteRequest{ID: key, Token: token, Response: rig.Response(2)}); err != nil {
			t.Errorf("completing %v: %v", key, err)
		}
	}
	stop()
	<-done
	for _, n := range c.Nodes {
		m, err := n.Metrics(t.Context())
		if refused := m["onced_overloaded_holders_total"]; err != nil || refused != 0 {
			t.Errorf("%s refused %v calls of holders: %v", n.Name, refused, err)
		}
	}
}

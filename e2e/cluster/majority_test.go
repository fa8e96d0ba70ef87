//go:build e2e && linux

package cluster

import (
	"context"
	"fmt"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// TestNoMajority takes two of three nodes away. The remaining node refuses everything that needs a
// majority, but replays completed keys. When another node returns, writes continue, and the refused
// reserves have no effect.
func TestNoMajority(t *testing.T) {
	t.Parallel()
	testNoMajority(t, rig.Short)
}

func testNoMajority(t *testing.T, form rig.Form) {
	upstream := rig.NewUpstream(t)
	c := rig.StartCluster(t, func(n *harness.Node) {
		n.Settings["request_timeout"] = "1s"
		n.Settings["gateway"] = rig.GatewaySettings(n.Gateway, upstream.URL, harness.Settings{"match": "POST /{path}"})
	})
	for i, variant := range []struct {
		killed, leaderRemains bool
	}{{true, true}, {false, false}, {true, false}, {false, true}}[:form.Pick(2, 4)] {
		t.Run(fmt.Sprintf("killed=%t,leaderRemains=%t", variant.killed, variant.leaderRemains), func(t *testing.T) {
			remaining := c.AwaitLeader()
			if !variant.leaderRemains {
				remaining = c.Except(remaining)[0]
			}
			gone := c.Except(remaining)
			done, charged := fmt.Sprintf("done-%d", i), fmt.Sprintf("/charged-%d", i)
			held := rig.Complete(c, done, i)
			if r := rig.Charge(remaining.Gateway, charged); r.Status != 201 {
				t.Fatalf("charging: %s", r)
			}
			c.Verify([]rig.Written{held}) // the remaining node has the records in its own table

			for _, n := range gone {
				if variant.killed {
					n.Kill()
				} else {
					c.Must(n.Signal(syscall.SIGSTOP))
				}
			}
			k, key := c.Only(remaining), fmt.Sprintf("refused-%d", i)
			var calls sync.WaitGroup
			for name, call := range map[string]func(context.Context) error{
				"reserve": func(ctx context.Context) error { _, err := k.Reserve(ctx, rig.Reservation(key, "")); return err },
				"reserve by owner": func(ctx context.Context) error {
					_, err := k.Reserve(ctx, rig.Reservation(key+"-owner", "o"))
					return err
				},
				"complete": func(ctx context.Context) error {
					_, err := k.Complete(ctx, onced.CompleteRequest{ID: rig.ID(key), Token: 1, Unknown: true})
					return err
				},
				"get": func(ctx context.Context) error { _, err := k.Get(ctx, onced.GetRequest{ID: rig.ID(done)}); return err },
				"charge": func(context.Context) error {
					if r := rig.Charge(remaining.Gateway, fmt.Sprintf("/refused-%d", i)); r.Code() != "unavailable" || r.Header.Get("Retry-After") == "" {
						t.Errorf("the gateway responded with %s, want unavailable with Retry-After", r)
					}
					return onced.Problemf(onced.CodeUnavailable, "refused")
				},
			} {
				calls.Go(func() {
					start := time.Now()
					if err := call(t.Context()); onced.CodeOf(err) != onced.CodeUnavailable || time.Since(start) > 6*time.Second {
						t.Errorf("%s returned %v after %s, want unavailable after 1 s", name, err, time.Since(start))
					}
				})
			}
			calls.Wait()
			if r, err := k.Reserve(t.Context(), rig.Reservation(done, "")); err != nil || !r.Replayed || !r.Record.Response.Equal(held.Response) {
				t.Errorf("the completed key was not replayed: %v", err)
			}
			if r := rig.Charge(remaining.Gateway, charged); r.Status != 201 || r.Header.Get("Idempotency-Replayed") != "true" {
				t.Errorf("the gateway did not replay the charge: %s", r)
			}

			back := func(n *harness.Node) {
				if variant.killed {
					c.Must(n.Start())
				} else {
					c.Must(n.Signal(syscall.SIGCONT))
				}
			}
			back(gone[0])
			start := time.Now()
			rig.Eventually(t, func() error { // New keys are refused until there is a leader.
				_, err := c.Reserve(t.Context(), rig.Reservation(fmt.Sprintf("again-%d", i), ""))
				return err
			})
			if time.Since(start) > 15*time.Second {
				t.Errorf("the first write with two nodes took %s", time.Since(start))
			}
			back(gone[1])
			c.StartNodes()
			// The node cancels the reserve whose owner it had generated. The caller cancels the
			// other one.
			c.Must(c.Release(t.Context(), onced.ReleaseRequest{ID: rig.ID(key + "-owner"), Owner: "o"}))
			rig.Eventually(t, func() error {
				for _, name := range []string{key, key + "-owner"} {
					if r, err := c.Get(t.Context(), onced.GetRequest{ID: rig.ID(name)}); onced.CodeOf(err) != onced.CodeKeyNotFound {
						return fmt.Errorf("%s is %s although its reserve was refused: %w", name, r.State, err)
					}
				}
				return nil
			})
			if n := upstream.Count(fmt.Sprintf("/refused-%d", i)); n != 0 {
				t.Errorf("the upstream received a refused request %d times", n)
			}
			c.Verify([]rig.Written{held})
		})
	}
}

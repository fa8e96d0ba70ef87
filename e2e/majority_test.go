//go:build linux

package e2e

import (
	"context"
	"fmt"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/nodes"
)

// TestNoMajority takes two of three nodes away. The remaining node refuses everything that needs a
// majority, but replays completed keys. When another node returns, writes continue, and the refused
// reserves have no effect.
func TestNoMajority(t *testing.T) {
	t.Parallel()
	upstream := newUpstream(t)
	c := startCluster(t, func(n *nodes.Node) {
		n.Settings["request_timeout"] = "1s"
		n.Settings["gateway"] = gatewaySettings(n.Gateway, upstream.URL, nodes.Settings{"match": "POST /{path}"})
	})
	for i, variant := range []struct {
		killed, leaderRemains bool
	}{{true, true}, {false, false}, {true, false}, {false, true}}[:rounds(2, 4)] {
		t.Run(fmt.Sprintf("killed=%t,leaderRemains=%t", variant.killed, variant.leaderRemains), func(t *testing.T) {
			remaining := c.leader()
			if !variant.leaderRemains {
				remaining = c.Except(remaining)[0]
			}
			gone := c.Except(remaining)
			done, charged := fmt.Sprintf("done-%d", i), fmt.Sprintf("/charged-%d", i)
			held := complete(c, done, i)
			if r := charge(remaining.Gateway, charged); r.status != 201 {
				t.Fatalf("charging: %s", r)
			}
			c.verify([]written{held}) // the remaining node has the records in its own table

			for _, n := range gone {
				if variant.killed {
					n.Kill()
				} else {
					c.must(n.Signal(syscall.SIGSTOP))
				}
			}
			k, key := c.only(remaining), fmt.Sprintf("refused-%d", i)
			var calls sync.WaitGroup
			for name, call := range map[string]func(context.Context) error{
				"reserve":          func(ctx context.Context) error { _, err := k.Reserve(ctx, reservation(key, "")); return err },
				"reserve by owner": func(ctx context.Context) error { _, err := k.Reserve(ctx, reservation(key+"-owner", "o")); return err },
				"complete": func(ctx context.Context) error {
					_, err := k.Complete(ctx, onced.CompleteRequest{ID: id(key), Token: 1, Unknown: true})
					return err
				},
				"get": func(ctx context.Context) error { _, err := k.Get(ctx, onced.GetRequest{ID: id(done)}); return err },
				"charge": func(context.Context) error {
					if r := charge(remaining.Gateway, fmt.Sprintf("/refused-%d", i)); r.code() != "unavailable" || r.header.Get("Retry-After") == "" {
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
			if r, err := k.Reserve(t.Context(), reservation(done, "")); err != nil || !r.Replayed || !r.Record.Response.Equal(held.response) {
				t.Errorf("the completed key was not replayed: %v", err)
			}
			if r := charge(remaining.Gateway, charged); r.status != 201 || r.header.Get("Idempotency-Replayed") != "true" {
				t.Errorf("the gateway did not replay the charge: %s", r)
			}

			back := func(n *nodes.Node) {
				if variant.killed {
					c.must(n.Start())
				} else {
					c.must(n.Signal(syscall.SIGCONT))
				}
			}
			back(gone[0])
			start := time.Now()
			eventually(t, func() error { // New keys are refused until there is a leader.
				_, err := c.Reserve(t.Context(), reservation(fmt.Sprintf("again-%d", i), ""))
				return err
			})
			if time.Since(start) > 15*time.Second {
				t.Errorf("the first write with two nodes took %s", time.Since(start))
			}
			back(gone[1])
			c.start()
			// The node cancels the reserve whose owner it had generated. The caller cancels the
			// other one.
			c.must(c.Release(t.Context(), onced.ReleaseRequest{ID: id(key + "-owner"), Owner: "o"}))
			eventually(t, func() error {
				for _, name := range []string{key, key + "-owner"} {
					if r, err := c.Get(t.Context(), onced.GetRequest{ID: id(name)}); onced.CodeOf(err) != onced.CodeKeyNotFound {
						return fmt.Errorf("%s is %s although its reserve was refused: %w", name, r.State, err)
					}
				}
				return nil
			})
			if n := upstream.count(fmt.Sprintf("/refused-%d", i)); n != 0 {
				t.Errorf("the upstream received a refused request %d times", n)
			}
			c.verify([]written{held})
		})
	}
}

// complete reserves and completes a key.
func complete(c *cluster, key string, i int) written {
	c.t.Helper()
	r, err := c.Reserve(c.t.Context(), reservation(key, ""))
	c.must(err)
	w := written{key, r.Record.Token, response(i)}
	_, err = c.Complete(c.t.Context(), onced.CompleteRequest{ID: id(key), Token: w.token, Response: w.response})
	c.must(err)
	return w
}

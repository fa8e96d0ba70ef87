//go:build linux

package e2e

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/nodes"
)

// together calls f 48 times concurrently.
func together(f func(i int)) {
	var calls sync.WaitGroup
	for i := range 48 {
		calls.Go(func() { f(i) })
	}
	calls.Wait()
}

// untilCombined repeats f until the nodes have counted more reserves and more completes in batches.
func (c *cluster) untilCombined(f func()) {
	c.t.Helper()
	count := func() (reserves, completes float64) {
		for _, n := range c.Nodes {
			metrics, err := n.Metrics(c.t.Context())
			c.must(err)
			reserves += metrics[`onced_batch_operations_total{call="reserve",outcome="reserved"}`]
			completes += metrics[`onced_batch_operations_total{call="complete",outcome="ok"}`]
		}
		return reserves, completes
	}
	reserves, completes := count()
	eventually(c.t, func() error {
		f()
		if r, c := count(); r == reserves || c == completes {
			return fmt.Errorf("%v reserves and %v completes were in batches", r-reserves, c-completes)
		}
		return nil
	})
}

// runAndReplay runs an operation whose response is its ID, and repeats it.
func runAndReplay(t *testing.T, k onced.Keeper, id onced.ID) {
	request, body := onced.ReserveRequest{ID: id, Fingerprint: "f", Lease: time.Hour}, id.Tenant+string(id.Key)
	r, err := k.Reserve(t.Context(), request)
	if err != nil || r.Replayed {
		t.Errorf("reserving %v: %+v, %v", id, r, err)
		return
	}
	rec, err := k.Complete(t.Context(), onced.CompleteRequest{ID: id, Token: r.Record.Token, Response: &onced.Response{Status: 200, Body: []byte(body)}})
	if err != nil || rec.ID != id {
		t.Errorf("completing %v: %+v, %v", id, rec, err)
	}
	if r, err = k.Reserve(t.Context(), request); err != nil || !r.Replayed || string(r.Record.Response.Body) != body {
		t.Errorf("replaying %v: %+v, %v", id, r, err)
	}
}

// combineWith uses a node of an earlier release, which takes only the batches of one tenant.
func combineWith(t *testing.T, binary string) {
	c := newCluster(t, 1, func(n *nodes.Node) { n.Binary = binary })
	c.start()
	c.untilCombined(func() {
		together(func(int) { runAndReplay(t, c.Keeper, onced.ID{Tenant: "acme", Key: onced.Key(rand.Text())}) })
	})
	together(func(i int) {
		runAndReplay(t, c.Keeper, onced.ID{Tenant: fmt.Sprint("t", i), Key: onced.Key(fmt.Sprint("k", i))})
	})
}

func TestCombinedCalls(t *testing.T) {
	t.Parallel()
	u, c := newUpstream(t), startCluster(t, nil)
	run := func(int) {
		runAndReplay(t, c.Keeper, onced.ID{Tenant: "t" + rand.Text()[:1], Key: onced.Key(rand.Text())})
	}

	t.Run("gateway with many accounts", func(t *testing.T) {
		gateway := c.startGateway(u.URL, nodes.Settings{"match": "POST /{path}"})
		defer gateway.Kill()
		c.untilCombined(func() {
			round := rand.Text()
			together(func(i int) {
				path := fmt.Sprintf("/%s-%d", round, i)
				for range 2 { // Two accounts share each key.
					r, err := retry(t.Context(), func() reply {
						r, _ := http.NewRequest(http.MethodPost, "http://"+gateway.Gateway+path, strings.NewReader("{}"))
						r.Header = http.Header{onced.KeyHeader: {fmt.Sprint(round, i/2)}, "X-Account": {fmt.Sprint("account-", i)}}
						return sendToGateway(r)
					})
					if err != nil || r.body != "charge 1 for "+path || u.count(path) != 1 {
						t.Errorf("%s: %s after %d charges", path, r, u.count(path))
					}
				}
			})
		})
	})
	t.Run("frozen leader", func(t *testing.T) {
		c.untilCombined(func() { together(run) })
		leader := c.leader()
		c.must(leader.Signal(syscall.SIGSTOP))
		together(run)
		c.must(leader.Signal(syscall.SIGCONT))
	})
	t.Run("replays without a majority", func(t *testing.T) {
		last := c.Nodes[0]
		k := c.client([]string{"http://" + last.API}, 0)
		stored := func(i int) onced.ID { return onced.ID{Tenant: "acme", Key: onced.Key(fmt.Sprint("stored-", i))} }
		together(func(i int) { runAndReplay(t, k, stored(i)) })
		c.Kill(c.Except(last)...)
		ctx, cancel := context.WithCancel(t.Context())
		var stuck sync.WaitGroup
		defer stuck.Wait()
		defer cancel()
		together(func(i int) {
			stuck.Go(func() {
				if _, err := k.Reserve(ctx, onced.ReserveRequest{ID: onced.ID{Key: onced.Key(rand.Text())}}); err == nil {
					t.Error("a reserve succeeded without a majority")
				}
			})
			// A node gives up after 10 seconds, and with it the batch.
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			if r, err := k.Reserve(ctx, onced.ReserveRequest{ID: stored(i), Fingerprint: "f"}); err != nil || !r.Replayed {
				t.Errorf("no replay: %v", err)
			}
		})
	})
}

//go:build e2e && linux

package gateway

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
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

func TestCombinedCalls(t *testing.T) {
	t.Parallel()
	u, c := rig.NewUpstream(t), rig.StartCluster(t, nil)
	run := func(int) {
		rig.RunAndReplay(t, c.Keeper, onced.ID{Tenant: "t" + rand.Text()[:1], Key: onced.Key(rand.Text())})
	}

	t.Run("gateway with many accounts", func(t *testing.T) {
		gateway := c.StartGateway(u.URL, harness.Settings{"match": "POST /{path}"})
		defer gateway.Kill()
		c.UntilCombined(func() {
			round := rand.Text()
			rig.Together(func(i int) {
				path := fmt.Sprintf("/%s-%d", round, i)
				for range 2 { // Two accounts share each key.
					r, err := rig.Retry(t.Context(), func() rig.Reply {
						r, _ := http.NewRequest(http.MethodPost, "http://"+gateway.Gateway+path, strings.NewReader("{}"))
						r.Header = http.Header{onced.KeyHeader: {fmt.Sprint(round, i/2)}, "X-Account": {fmt.Sprint("account-", i)}}
						return rig.SendToGateway(r)
					})
					if err != nil || r.Body != "charge 1 for "+path || u.Count(path) != 1 {
						t.Errorf("%s: %s after %d charges", path, r, u.Count(path))
					}
				}
			})
		})
	})
	t.Run("frozen leader", func(t *testing.T) {
		c.UntilCombined(func() { rig.Together(run) })
		leader := c.AwaitLeader()
		c.Must(leader.Signal(syscall.SIGSTOP))
		rig.Together(run)
		c.Must(leader.Signal(syscall.SIGCONT))
	})
	t.Run("replays without a majority", func(t *testing.T) {
		last := c.Nodes[0]
		k := c.Client([]string{"http://" + last.API}, 0)
		stored := func(i int) onced.ID { return onced.ID{Tenant: "acme", Key: onced.Key(fmt.Sprint("stored-", i))} }
		rig.Together(func(i int) { rig.RunAndReplay(t, k, stored(i)) })
		c.Kill(c.Except(last)...)
		ctx, cancel := context.WithCancel(t.Context())
		var stuck sync.WaitGroup
		defer stuck.Wait()
		defer cancel()
		rig.Together(func(i int) {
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

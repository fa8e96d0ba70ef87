//go:build e2e

package cli

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

// TestReloadUnderLoad changes the routes repeatedly under load. One operation continues while its route is turned off. No
// request fails, and no operation runs twice.
func TestReloadUnderLoad(t *testing.T) {
	t.Parallel()
	arrived, release := make(chan struct{}), make(chan struct{})
	var charges, refunds atomic.Int64
	u := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/refund") {
			refunds.Add(1)
			close(arrived)
			<-release
		} else {
			charges.Add(1)
		}
		w.WriteHeader(http.StatusCreated)
		io.WriteString(w, r.Header.Get("Idempotency-Key"))
	}))
	defer u.Close()
	finishRefund := sync.OnceFunc(func() { close(release) })
	defer finishRefund() // Close waits for it.
	both := rig.RouteConfig(u.URL, "POST /charge") + "    - match: POST /refund\n"
	one := rig.RouteConfig(u.URL, "POST /charge") + "      max_concurrent: 100\n    - match: POST /refund\n      key: off\n"
	invalid := rig.RouteConfig(u.URL, "POST /charge") + "      lease: 30\n"
	file := rig.WriteFile(t, both)
	r := rig.StartNode(t, nil, "--config", file)

	slow := make(chan string, 1)
	go func() {
		status, body, header := rig.PostWithKey(t, r.Gateway+"/refund", "slow")
		slow <- fmt.Sprint(status, body, header.Get("Idempotency-Replayed"))
	}()
	<-arrived
	var load sync.WaitGroup
	var keys atomic.Int64
	done, charged := make(chan struct{}), make(chan struct{}, 1)
	for range 4 {
		load.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				key := fmt.Sprint("k-", keys.Add(1))
				for _, replayed := range []string{"false", "true"} {
					if status, body, header := rig.PostWithKey(t, r.Gateway+"/charge", key); status != 201 || body != key || header.Get("Idempotency-Replayed") != replayed {
						t.Errorf("%s: %d %q, replayed %q", key, status, body, header.Get("Idempotency-Replayed"))
					}
				}
				select {
				case charged <- struct{}{}:
				default:
				}
			}
		})
	}
	change := func(content, line string, count int) {
		t.Helper()
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		r.Signal(t, syscall.SIGHUP)
		r.WaitCount(t, line, count)
		<-charged
		<-charged
	}
	for i := range 10 {
		change(one, "reloaded the routes", i+1+i)
		change(invalid, "reload failed: keeping the old settings", i+1)
		r.WaitCount(t, "onced.yaml:7: gateway: routes[0] (POST /charge): lease: ", i+1)
		if i == 5 { // The route is off.
			finishRefund()
			if got := <-slow; got != "201slowfalse" {
				t.Errorf("the operation whose route was turned off got %s", got)
			}
		}
		change(both, "reloaded the routes", i+2+i)
	}
	close(done)
	load.Wait()
	if status, body, header := rig.PostWithKey(t, r.Gateway+"/refund", "slow"); status != 201 || body != "slow" || header.Get("Idempotency-Replayed") != "true" {
		t.Errorf("retry: got %d %q, replayed %q", status, body, header.Get("Idempotency-Replayed"))
	}
	if charges.Load() != keys.Load() || refunds.Load() != 1 || keys.Load() < 20 {
		t.Errorf("%d keys were charged %d times, one key was refunded %d times", keys.Load(), charges.Load(), refunds.Load())
	}
}

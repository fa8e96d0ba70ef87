package client_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/lab/testenv"
)

// turnAway makes the nodes refuse the first reserves of the key "new".
func turnAway(reason string, times int64) *network {
	n := newNetwork(always(deliver))
	var tries atomic.Int64
	n.serveWith(hooked{n.keeper, func(_ context.Context, r onced.ReserveRequest) error {
		if r.Key == "new" && tries.Add(1) <= times {
			return intake.Refusal(reason, "not now")
		}
		return nil
	}})
	return n
}

func (r reserved) wantRefused(t *testing.T, reason string, limit time.Duration) {
	t.Helper()
	if r.err == nil {
		t.Fatalf("got a reservation, want the refusal %s", reason)
	}
	if p := onced.AsProblem(r.err); p.Refused != reason || p.RetryAfter != time.Second || r.took > limit {
		t.Fatalf("got %v after %s, want the refusal %s within %s", r.err, r.took, reason, limit)
	}
}

func TestTurnedAwayInBatch(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		c := newCombining(t, turnAway(onced.RefusedOverload, 2)).fill()
		for range 2 {
			c.start(t.Context(), reserveOf("new"))().wantRefused(t, onced.RefusedOverload, 10*time.Millisecond)
		}
		c.finish()
		c.wantSent("new", batchPath, batchPath)
	})
}

func TestTurnedAwayBehindLoadBalancer(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		c := newCombining(t, turnAway(onced.RefusedNoLeader, 8+7), func(cfg *client.Config) { cfg.Nodes = threeNodes[:1] })
		defer c.finish()
		c.start(t.Context(), reserveOf("new"))().wantRefused(t, onced.RefusedNoLeader, 0)
		c.wantGranted(c.start(t.Context(), reserveOf("new"))(), 0)
	})
}

func TestTurnedAwayWhileOthersAreSilent(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		c := newCombining(t, newNetwork(always(deliver)))
		defer c.finish()
		var back atomic.Bool
		c.before = func(r *http.Request) *http.Response {
			switch cutOff := r.URL.Hostname() == "n1"; {
			case cutOff && strings.HasSuffix(r.URL.Path, "/reserve"):
				return page(503, "application/problem+json", `{"code":"unavailable","retry_after":1,"refused":"no_leader"}`)
			case cutOff && r.Method == http.MethodPost:
				return page(503, "application/problem+json", `{"code":"unavailable","retry_after":1}`)
			case !cutOff && !back.Load():
				<-r.Context().Done()
				return page(504, "text/html", "")
			}
			return nil
		}
		r := reserveOf("new")
		r.Wait = 30 * time.Second
		c.start(t.Context(), r)().wantRefused(t, onced.RefusedNoLeader, 5*time.Second)
		released := make(chan error, 1)
		go func() {
			released <- c.Release(within(t, time.Hour), onced.ReleaseRequest{ID: keyOf("held"), Owner: "o"})
		}()
		for range 100 {
			time.Sleep(700 * time.Millisecond)
			c.start(t.Context(), r)().wantRefused(t, onced.RefusedNoLeader, 0)
		}
		back.Store(true)
		time.Sleep(2 * time.Second)
		c.wantGranted(c.start(t.Context(), r)(), 0)
		wantCode(t, <-released, "")
	})
}

func TestTurnedAwayNestedCallKeepsTrying(t *testing.T) {
	for _, reason := range []string{onced.RefusedOverload, onced.RefusedNoLeader} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			c := newCombining(t, turnAway(reason, 9))
			defer c.finish()
			_, err := client.Once(t.Context(), c.Client, "outer", func(context.Context, client.Attempt) (int, error) {
				return client.Once(t.Context(), c.Client, "new", func(context.Context, client.Attempt) (int, error) { return 1, nil }, nil)
			}, nil)
			wantCode(t, err, "")
		})
	}
}

func TestTurnedAwayRequestsShareLogLines(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		c := newCombining(t, turnAway(onced.RefusedDisk, 100))
		defer c.finish()
		var log strings.Builder
		handler := client.Middleware(c.Client, client.Options{
			Account: client.SingleAccount("acme"),
			Logger:  slog.New(slog.NewTextHandler(&log, nil)),
		})(http.NotFoundHandler())
		for range 20 {
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", nil)
			r.Header.Set("Idempotency-Key", "new")
			handler.ServeHTTP(w, r)
			if got := fmt.Sprint(w.Code, w.Header()["Retry-After"]); got != "503 [1]" {
				t.Fatalf("got %s, want 503 with Retry-After", got)
			}
			time.Sleep(100 * time.Millisecond)
		}
		if lines := strings.Count(log.String(), "not now"); lines != 2 {
			t.Errorf("got %d lines in two seconds, want 2", lines)
		}
	})
}

func TestTwoSilentNodesDoNotHideTheThird(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		c := newCombining(t, newNetwork(always(deliver)))
		defer c.finish()
		c.before = func(r *http.Request) *http.Response {
			if r.URL.Hostname() == "n3" {
				return nil
			}
			<-r.Context().Done()
			return page(504, "text/plain", "")
		}
		if got := c.start(t.Context(), reserveOf("new"))(); got.err != nil {
			t.Fatal(got.err)
		}
	})
}

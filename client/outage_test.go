package client_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/wire"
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

// outageNetwork is a network in which a fault also affects the probes.
type outageNetwork struct {
	*network
	fault atomic.Pointer[func(*http.Request) act]
}

func newOutage(t *testing.T, nodes []string) (*outageNetwork, *client.Client) {
	n := &outageNetwork{network: newNetwork(always(deliver))}
	n.set(always(deliver))
	c := newClient(t, n.network, func(cfg *client.Config) {
		cfg.Nodes, cfg.Transport, cfg.Timeout = nodes, n, 10*time.Second
		cfg.ClusterID = strings.Repeat("a", 32)
	})
	return n, c
}

func (n *outageNetwork) set(fault func(*http.Request) act) { n.fault.Store(&fault) }

func (n *outageNetwork) RoundTrip(r *http.Request) (*http.Response, error) {
	switch (*n.fault.Load())(r) {
	case refuse:
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("connection refused")}
	case hang:
		<-r.Context().Done()
		return nil, r.Context().Err()
	case gateway502:
		return page(502, "text/html", ""), nil
	}
	r = r.Clone(r.Context())
	r.Header.Del(wire.ClusterHeader)
	response, err := n.network.RoundTrip(r)
	if err == nil {
		response.Header.Set(wire.ClusterHeader, strings.Repeat("a", 32))
		response.Header.Set("Onced-Members", "3")
	}
	return response, err
}

// wantReserve expects the code of a reserve, and that it takes between least and most.
func wantReserve(t *testing.T, c *client.Client, key string, wait time.Duration, code onced.Code, least, most time.Duration) error {
	t.Helper()
	r := reserveOf(key)
	r.Wait = wait
	began := time.Now()
	_, err := c.Reserve(t.Context(), r)
	if took := time.Since(began); onced.CodeOf(err) != code || took < least || took > most {
		t.Errorf("%s: got %v after %s, want %q after %s to %s", key, err, took, code, least, most)
	}
	return err
}

func TestLongOutageRefusesAtOnce(t *testing.T) {
	const wait = 30 * time.Second
	for name, fault := range map[string]act{"refused": refuse, "frozen": hang, "behind a proxy": gateway502} {
		for _, nodes := range [][]string{threeNodes, threeNodes[:1]} {
			t.Run(name, func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T) {
					n, c := newOutage(t, nodes)
					defer finish(t, c, n.network)
					wantReserve(t, c, "before", wait, "", 0, 0)
					n.set(always(fault))
					wantReserve(t, c, "first", wait, onced.CodeUnavailable, 38*time.Second, 40*time.Second)
					for range 3 {
						time.Sleep(time.Second)
						wantReserve(t, c, "new", wait, onced.CodeUnavailable, 0, 0)
						time.Sleep(5 * time.Minute)
					}
					n.set(always(deliver))
					time.Sleep(6 * time.Second) // A probe that hangs has the time of a try.
					wantReserve(t, c, "back", wait, "", 0, 0)

					// The earlier outage does not count for a short restart.
					n.set(always(fault))
					time.AfterFunc(20*time.Second, func() { n.set(always(deliver)) })
					late := make(chan error)
					time.AfterFunc(15*time.Second, func() { late <- wantReserve(t, c, "late", wait, "", 5*time.Second, 11*time.Second) })
					wantReserve(t, c, "early", wait, "", 20*time.Second, 26*time.Second)
					<-late
				})
			})
		}
	}
}

func TestLongOutageSparesPatientCalls(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n, c := newOutage(t, threeNodes)
		defer finish(t, c, n.network)
		_, err := client.Once(t.Context(), c, "outer", func(ctx context.Context, _ client.Attempt) (int, error) {
			n.set(always(refuse))
			_, _ = c.Get(ctx, onced.GetRequest{ID: keyOf("k")})
			time.Sleep(5 * time.Second)
			time.AfterFunc(2*time.Second, func() { n.set(always(deliver)) })
			return client.Once(ctx, c, "nested", func(context.Context, client.Attempt) (int, error) { return 1, nil }, nil)
		}, nil)
		wantCode(t, err, "")

		n.set(always(refuse))
		wantReserve(t, c, "first", 0, onced.CodeUnavailable, 9*time.Second, 10*time.Second)
		err = wantReserve(t, c, "second", 0, onced.CodeUnavailable, 0, 0)
		if refused := onced.AsProblem(err).Refused; refused != onced.RefusedNoLeader {
			t.Errorf("got the reason %q", refused)
		}
		time.AfterFunc(3*time.Second, func() { n.set(always(deliver)) })
		holder := make(chan error)
		go func() { holder <- c.Release(t.Context(), onced.ReleaseRequest{ID: keyOf("held"), Owner: "o"}) }()
		wantReserve(t, c, "with a longer wait", time.Minute, "", 3*time.Second, 4*time.Second)
		wantCode(t, <-holder, "")
	})
}

func TestShortTimeoutWaitsDuringRestart(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n, c := newOutage(t, threeNodes[:1])
		defer finish(t, c, n.network)
		wantReserve(t, c, "before", 0, "", 0, 0)
		n.set(always(refuse))
		for began := time.Now(); time.Since(began) < 7*time.Second; {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := c.Reserve(ctx, reserveOf("new"))
			cancel()
			if onced.AsProblem(err).Refused != "" {
				t.Fatalf("a call was refused at once after %s", time.Since(began))
			}
		}
	})
}

func TestLongOutageEndsWithoutProbes(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n, c := newOutage(t, threeNodes)
		defer finish(t, c, n.network)
		wantReserve(t, c, "before", 0, "", 0, 0)
		n.set(always(gateway502))
		wantReserve(t, c, "first", 0, onced.CodeUnavailable, 9*time.Second, 10*time.Second)
		time.Sleep(2 * time.Minute)
		n.set(func(r *http.Request) act {
			if r.Method == http.MethodGet {
				return gateway502
			}
			return deliver
		})
		wantReserve(t, c, "back", 0, "", 0, 0)
	})
}

func TestLongOutageEndsWithSlowConnections(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n, c := newOutage(t, threeNodes[:1])
		defer finish(t, c, n.network)
		wantReserve(t, c, "before", 0, "", 0, 0)
		n.set(always(refuse))
		wantReserve(t, c, "first", 0, onced.CodeUnavailable, 9*time.Second, 10*time.Second)
		n.set(func(r *http.Request) act {
			select {
			case <-time.After(2500 * time.Millisecond):
				return deliver
			case <-r.Context().Done():
				return hang
			}
		})
		time.Sleep(time.Minute)
		wantReserve(t, c, "back", 0, "", 2500*time.Millisecond, 5*time.Second)
	})
}

func TestResponseOverrulesProbes(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n, c := newOutage(t, threeNodes[:1])
		defer finish(t, c, n.network)
		wantReserve(t, c, "before", 0, "", 0, 0)
		began := time.Now()
		n.set(func(r *http.Request) act {
			switch {
			case r.Method == http.MethodGet:
				return hang
			case time.Since(began) < 3*time.Second:
				return refuse
			}
			return deliver
		})
		wantReserve(t, c, "first", 0, "", 3*time.Second, 4*time.Second)
		time.Sleep(time.Minute)
		wantReserve(t, c, "later", 0, "", 0, 0)
	})
}

func TestLongOutageInTheMiddleware(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n, c := newOutage(t, threeNodes)
		defer finish(t, c, n.network)
		n.set(always(refuse))
		handler := client.Middleware(c, client.Options{
			Account: client.SingleAccount("acme"), Wait: 30 * time.Second, Logger: slog.New(slog.DiscardHandler),
		})(http.NotFoundHandler())
		for _, limit := range []time.Duration{40 * time.Second, 0} {
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", nil)
			r.Header.Set("Idempotency-Key", "new")
			began := time.Now()
			handler.ServeHTTP(w, r)
			if took := time.Since(began); w.Code != http.StatusServiceUnavailable || took > limit {
				t.Errorf("got %d after %s, want 503 within %s", w.Code, took, limit)
			}
		}
	})
}

func TestFrozenNodeBehindLoadBalancer(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n, c := newOutage(t, threeNodes[:1])
		defer finish(t, c, n.network)
		wantReserve(t, c, "before", 0, "", 0, 0)
		var hasFrozen atomic.Bool
		n.set(func(r *http.Request) act {
			if r.Method == http.MethodPost && !hasFrozen.Swap(true) {
				return hang
			}
			return deliver
		})
		wantReserve(t, c, "new", 30*time.Second, "", 5*time.Second, 6*time.Second)
		wantReserve(t, c, "new", 30*time.Second, onced.CodeRequestInProgress, 29*time.Second, 30*time.Second)
	})
}

package gateway

import (
	"context"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/testenv"
)

// runLate runs a test on a route that listens from the second 10 to the second 30.
func runLate(t *testing.T, route Route, test func(*till)) {
	route.Timeout, route.ProbeAfter, route.Lease = "10s", "20s", "3s"
	runTill(t, Config{Routes: []Route{route}}, func(s *till) {
		test(s)
		time.Sleep(time.Hour) // until the service has finished
		limits := s.g.config.Load().limiters[route.Match]
		if limits.used.Load() != 0 || limits.listeners.used.Load() != 0 || s.g.bodies.free() != s.g.bodies.limit {
			s.t.Error("a slot, a listener, or a body is still counted")
		}
	})
}

func (s *till) wantState(key onced.Key, want onced.State) onced.Record {
	s.t.Helper()
	synctest.Wait()
	rec, _ := s.keeper.Get(s.t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Key: key}})
	if rec.State != want {
		s.t.Fatalf("the key %s is %s, want %s", key, rec.State, want)
	}
	return rec
}

func TestLateResponse(t *testing.T) {
	for _, c := range []struct {
		name        string
		headers     []string
		state       onced.State
		retry, runs int
	}{
		{"a success", []string{"Takes", "29s"}, onced.StateCompleted, 201, 1},
		{"too large", []string{"Takes", "29s", "Size", "2000000"}, onced.StateCompleted, 409, 1},
		{"not executed", []string{"Takes", "29s", "Status", "429"}, onced.StateAbsent, 201, 2},
		{"an error", []string{"Takes", "29s", "Status", "500"}, onced.StateUnknown, 409, 1},
		{"too late", []string{"Takes", "31s"}, onced.StateUnknown, 409, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			runLate(t, payOnce, func(s *till) {
				if r := s.pay("k", c.headers...).want(504, `"retry":"same_key"`); r.took != 10*time.Second {
					s.t.Errorf("the client waited for %s", r.took)
				}
				time.Sleep(18 * time.Second)
				s.pay("k").want(409, "request_in_progress")
				s.pay("new").refused(onced.CodeGuardInProgress, onced.RetrySameKey)
				if rec := s.wantState("k", onced.StateInProgress); rec.Timeout != 30*time.Second || rec.ProbeAfter != 20*time.Second {
					s.t.Errorf("the record has the times %s and %s", rec.Timeout, rec.ProbeAfter)
				}
				time.Sleep(2 * time.Second)
				s.wantState("k", c.state)
				s.pay("k").want(c.retry)
				s.want(c.runs, 0)
			})
		})
	}
}

func TestLateResponseAfter202(t *testing.T) {
	for prefer, status := range map[string]int{"respond-async": 202, "respond-async, wait=12": 504} {
		runLate(t, with(plainRoute, func(r *Route) { r.Wait = "30s" }), func(s *till) {
			s.pay("k", "Takes", "15s", "Prefer", prefer).want(status)
			s.pay("k").want(201, "receipt")
			s.want(1, 0)
		})
	}
}

func TestNoListenerWithALookup(t *testing.T) {
	for _, route := range []Route{with(plainRoute, addLookup), paysRoute()} {
		runLate(t, route, func(s *till) {
			s.pay("k", "Takes", "15s").want(504)
			if rec := s.wantState("k", onced.StateUnknown); rec.Timeout != 10*time.Second {
				s.t.Errorf("the record has the timeout %s", rec.Timeout)
			}
		})
	}
}

func TestListenersAreBoundedAndDelayNothing(t *testing.T) {
	runLate(t, with(plainRoute, func(r *Route) { r.MaxConcurrent = "1" }), func(s *till) {
		s.pay("first", "Takes", "1m").want(504, "same_key")
		s.pay("quick").want(201)
		s.pay("second", "Takes", "1m").want(504, "stop")
		s.wantState("first", onced.StateInProgress)
		s.wantState("second", onced.StateUnknown)
		began := time.Now()
		s.stop()
		if rec := s.wantState("first", onced.StateUnknown); time.Since(began) > 0 || rec.ReportedUnknownAt != onced.InstantOf(began) {
			s.t.Errorf("the shutdown took %s, and reported the key at %v", time.Since(began), rec.ReportedUnknownAt)
		}
	})
}

func TestNoListenerWithoutAConnection(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		hangs := func(ctx context.Context, _, _ string) (net.Conn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{Dial: hangs}, Route{Match: "POST /charge", Timeout: "1s"})
		gw.send(charge("k", "x")).expect(t, 503, onced.CodeUpstreamUnavailable)
	})
}

// TestNoListenerAfterTheHeaders verifies that lookup_after does not extend the time for a body.
func TestNoListenerAfterTheHeaders(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		up := startUpstream(t, func(_ int, _ *http.Request, c net.Conn) bool {
			io.WriteString(c, created[:len(created)-1])
			return true
		})
		gw, began := startGateway(t, up, Deps{}, Route{Match: "POST /charge", Timeout: "1s"}), time.Now()
		gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
		if took := time.Since(began); took != time.Second {
			t.Errorf("the client waited for %s", took)
		}
	})
}

func TestWarningOfAShortTimeLimit(t *testing.T) {
	for times, want := range map[[2]Duration]int{{"2s", ""}: 1, {"2s", "2s"}: 0, {"", ""}: 0} {
		route := with(plainRoute, addLookup)
		route.Timeout, route.ProbeAfter = times[0], times[1]
		runTill(t, Config{Routes: []Route{route}}, func(s *till) {
			if got := s.log.count("as short as the timeout"); got != want {
				s.t.Errorf("%q: got %d warnings, want %d", times, got, want)
			}
		})
	}
}

package gateway

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
)

// traffic is a service behind one gateway with the route POST /* and wait: 30s, in virtual time. No client retries. This file
// also compiles in release 1.1.0, which has no breaker, so that the two can be compared.
type traffic struct {
	t       *testing.T
	g       *Gateway
	clients sync.WaitGroup

	mu       sync.Mutex
	random   *rand.Rand
	workers  []time.Time // when each is free; nil means that the service has no queue
	keys     int
	good     int // requests that the service would accept
	served   int
	slowest  time.Duration
	failures int // requests that the service has received and failed
}

// call is a request, and what the service does with it.
type call struct {
	body          string
	account, path string // by default, one of 100 accounts pays an order
	takes         time.Duration
	status        int // 0 means 201
	async         bool
	leavesAfter   time.Duration // 0 means that the client waits for the response
}

func runTraffic(t *testing.T, route Route, send func(*traffic)) (s *traffic) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s = &traffic{t: t, random: rand.New(rand.NewPCG(1, 2))}
		listener := memnet.Listen()
		service := &http.Server{Handler: s}
		go service.Serve(listener)
		defer service.Close()

		route.Match = "POST /*"
		route.Wait = cmp.Or(route.Wait, "30s")
		var err error
		s.g, err = New(Config{Upstream: "http://service", Tenant: "header:X-Account", Routes: []Route{route}}, Deps{
			Keeper: newHookedKeeper(), Dial: listener.Dial, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		defer s.g.Drain(t.Context())
		for range 20 { // The route is usually quick.
			s.send(call{})
		}
		s.good, s.served = 0, 0
		send(s)
		s.clients.Wait()
	})
	return s
}

// ServeHTTP implements the service.
func (s *traffic) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet {
		notExecuted(w, r)
		return
	}
	takes, _ := time.ParseDuration(r.Header.Get("Takes"))
	status, _ := strconv.Atoi(r.Header.Get("Status"))
	s.mu.Lock()
	if status >= 500 {
		s.failures++
	}
	if s.workers != nil {
		slices.SortFunc(s.workers, time.Time.Compare)
		takes += max(time.Until(s.workers[0]), 0)
		s.workers[0] = time.Now().Add(takes)
	}
	s.mu.Unlock()
	select {
	case <-time.After(takes):
		w.WriteHeader(status)
	case <-r.Context().Done():
	}
}

// send makes a call with a new key. # in its path or body becomes that key.
func (s *traffic) send(c call) {
	s.mu.Lock()
	s.keys++
	key := strconv.Itoa(s.keys)
	account := cmp.Or(c.account, strconv.Itoa(s.keys%100))
	s.mu.Unlock()
	status := cmp.Or(c.status, http.StatusCreated)
	w := httptest.NewRecorder()
	r := httptest.NewRequest(http.MethodPost, strings.ReplaceAll(cmp.Or(c.path, "/orders/#/pay"), "#", key),
		strings.NewReader(strings.ReplaceAll(c.body, "#", key)))
	r.Header = http.Header{
		"X-Account": {account}, onced.KeyHeader: {key}, "Status": {strconv.Itoa(status)}, "Takes": {cmp.Or(c.takes, 20*time.Millisecond).String()},
	}
	if c.async {
		r.Header.Set("Prefer", "respond-async")
		status = http.StatusAccepted
	}
	start := time.Now()
	ctx, cancel := context.WithTimeout(r.Context(), cmp.Or(c.leavesAfter, time.Hour))
	s.g.ServeHTTP(w, r.WithContext(ctx))
	cancel() // So does net/http.
	if status >= 500 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.good++
	if w.Code == status {
		s.served++
		s.slowest = max(s.slowest, time.Since(start))
	}
}

// stream starts n calls in the background, with a pause after each. at is the time since the first.
func (s *traffic) stream(n int, pause time.Duration, next func(at time.Duration) call) {
	s.clients.Go(func() {
		for i := range n {
			c := next(time.Duration(i) * pause)
			s.clients.Go(func() { s.send(c) })
			time.Sleep(pause)
		}
	})
}

func same(c call) func(time.Duration) call { return func(time.Duration) call { return c } }

func (s *traffic) between(least, most time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return least + time.Duration(s.random.Int64N(int64(most-least)))
}

// importRows sends 200 rows with this many workers. The rows from 50 on fail.
func importRows(workers, bad int) func(*traffic) {
	return func(s *traffic) {
		rows := make(chan int)
		for range workers {
			s.clients.Go(func() {
				for row := range rows {
					c := call{account: "job", path: "/rows"}
					if row >= 50 && row < 50+bad {
						c.status = 500
					}
					s.send(c)
				}
			})
		}
		for row := range 200 {
			rows <- row
		}
		close(rows)
	}
}

// brokenEndpoint sends a minute of good calls, one per second, beside a job whose calls fail.
func brokenEndpoint(rate int, bad, good call) func(*traffic) {
	return func(s *traffic) {
		bad.status = 500
		s.stream(60*rate, time.Second/time.Duration(rate), same(bad))
		s.stream(58, time.Second+time.Millisecond, same(good))
	}
}

func batch(n int, pause time.Duration, c call) func(*traffic) {
	return func(s *traffic) { s.stream(n, pause, same(c)) }
}

// slowProvider sends three minutes of calls, whose duration grows to its peak within a time.
func slowProvider(rate int, within, peak time.Duration, spread float64) func(*traffic) {
	return func(s *traffic) {
		s.stream(180*rate, time.Second/time.Duration(rate), func(at time.Duration) call {
			share := min(max(at-30*time.Second, 0).Seconds()/max(within.Seconds(), 0.001), 1)
			takes := 20*time.Millisecond + time.Duration(share*float64(peak))
			return call{takes: s.between(time.Duration(float64(takes)*(1-spread))-1, takes)}
		})
	}
}

// queued sends calls to a service with workers, which starts after a time.
func queued(n int, pause time.Duration, workers int, takes, start time.Duration) func(*traffic) {
	return func(s *traffic) {
		s.workers = slices.Repeat([]time.Time{time.Now().Add(start)}, workers)
		s.stream(n, pause, same(call{takes: takes}))
	}
}

func testOrdinaryTraffic(t *testing.T, all bool) {
	const ms, second = time.Millisecond, time.Second
	lookup := Route{OnUnknown: "probe", Probe: "GET /charges?key={key}"}
	long := Route{Timeout: "2m"}
	report := call{account: "job", path: "/reports/#/render"}
	for _, c := range []struct {
		name  string
		route Route
		send  func(*traffic)
		quick bool
	}{
		{"a burst", Route{}, queued(280, 10*ms, 10, second, 0), true},
		{"a long burst", Route{}, queued(900, 15*ms, 25, second, 0), false},
		{"a burst of slow work", Route{}, queued(150, 100*ms, 40, 9*second, 0), false},
		{"a cold start", Route{}, queued(300, 200*ms, 10, 100*ms, 25*second), true},
		{"a cold start under load", Route{}, queued(2400, 25*ms, 8, 100*ms, 20*second), false},
		{"a cold start without reserves", Route{}, queued(1800, 100*ms, 12, second, 15*second), false},

		{"a slow batch", Route{}, batch(51, 400*ms, call{account: "job", takes: 20 * second}), true},
		{"a slower batch", Route{}, batch(300, 200*ms, call{account: "job", takes: 29 * second}), false},
		{"a batch that fills the route", Route{}, batch(3000, 25*ms, call{account: "job", takes: 24 * second}), false},
		{"a batch that fills a small route", Route{MaxConcurrent: "45"}, batch(150, 500*ms, call{account: "job", takes: 20 * second}), true},
		{"an asynchronous batch", Route{}, batch(51, 400*ms, call{account: "job", takes: 20 * second, async: true}), true},
		{"an import after an asynchronous batch", Route{}, func(s *traffic) {
			batch(51, 400*ms, call{account: "job", takes: 20 * second, async: true})(s)
			time.Sleep(2 * time.Minute)
			importRows(1, 12)(s)
		}, true},
		{"a batch with a long timeout", long, batch(150, second, call{account: "job", takes: 100 * second}), true},
		{"a mixed batch", Route{}, func(s *traffic) {
			s.stream(900, 100*ms, func(time.Duration) call { return call{account: "job", takes: s.between(8*second, 29*second)} })
		}, false},
		{"a mixed batch with a long timeout", long, func(s *traffic) {
			s.stream(600, 500*ms, func(time.Duration) call { return call{account: "job", takes: s.between(35*second, 110*second)} })
		}, false},

		{"a provider that is suddenly slow", Route{}, slowProvider(10, 0, 25*second, 0), false},
		{"a provider that slows down in 10 seconds", Route{}, slowProvider(10, 10*second, 20*second, 0), false},
		{"a provider that almost times out after 10 seconds", Route{}, slowProvider(10, 10*second, 28*second, 0), false},
		{"a provider that slows down in a minute", Route{}, slowProvider(10, time.Minute, 25*second, 0), true},
		{"a provider that almost times out after a minute", Route{}, slowProvider(3, time.Minute, 28*second, 0), true},
		{"a slow provider with a long timeout", long, slowProvider(2, 30*second, time.Minute, 0), false},
		{"an erratic provider", Route{}, slowProvider(30, 20*second, 28*second, 0.5), false},

		{"an import with 12 bad rows", Route{}, importRows(1, 12), true},
		{"an import with 40 bad rows", Route{}, importRows(1, 40), true},
		{"a parallel import", Route{}, importRows(8, 40), true},
		{"an import after a customer has left", Route{}, func(s *traffic) {
			for range 10 {
				s.send(call{account: "ann", status: http.StatusBadGateway})
			}
			s.send(call{account: "ann", takes: 2 * second, leavesAfter: second})
			importRows(1, 12)(s)
		}, true},
		{"two parallel imports", Route{}, func(s *traffic) {
			importRows(8, 40)(s)
			importRows(8, 40)(s)
		}, true},
		{"an import that does not wait for responses", Route{}, func(s *traffic) {
			s.stream(200, 10*ms, func(at time.Duration) call {
				if at < 500*ms || at >= 1500*ms {
					return call{account: "job", path: "/rows", status: 500}
				}
				return call{account: "job", path: "/rows"}
			})
		}, true},

		{"a broken endpoint", lookup, brokenEndpoint(10, report, call{account: "job"}), true},
		{"a broken endpoint without a lookup", Route{}, brokenEndpoint(50, report, call{account: "job"}), false},
		{"a broken endpoint for many accounts", lookup, brokenEndpoint(10, call{path: "/orders/#/refund"}, call{}), true},
		{"a broken endpoint and declines", Route{}, brokenEndpoint(10, report, call{account: "job", status: 402}), true},
		{"a broken endpoint and slow work", Route{}, brokenEndpoint(20, report, call{account: "job", takes: 10 * second}), true},
		{"two broken endpoints", Route{}, func(s *traffic) {
			s.stream(600, 100*ms, same(call{account: "job", path: "/exports/#", status: 500}))
			brokenEndpoint(10, report, call{account: "job", takes: 2 * second})(s)
		}, false},
		{"a broken operation of GraphQL", Route{}, brokenEndpoint(10,
			call{account: "job", path: "/graphql", body: `{"operationName":"Render","variables":{"id":#}}`},
			call{account: "job", path: "/graphql", body: `{"operationName":"Pay","variables":{"id":#}}`}), true},
		{"a hanging endpoint", Route{}, brokenEndpoint(5, call{path: "/reports", takes: time.Hour}, call{}), true},
		{"a failing account", Route{}, brokenEndpoint(20, call{account: "job"}, call{}), false},
	} {
		if !c.quick && !all {
			continue
		}
		t.Run(c.name, func(t *testing.T) {
			s := runTraffic(t, c.route, c.send)
			result := fmt.Sprintf("%d of %d served, the slowest in %.1fs; %d failures", s.served, s.good, s.slowest.Seconds(), s.failures)
			if s.served != s.good {
				t.Error(result)
			} else {
				t.Log(result)
			}
		})
	}
}

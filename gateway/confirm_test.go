package gateway

import (
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"
)

func TestRejectionsAreLookedUp(t *testing.T) {
	webhook := func(r *Route) { r.Contract = "webhook" }
	for _, c := range []struct {
		name          string
		change        func(*Route)
		headers       []string
		first, retry  int
		runs, lookups int
	}{
		{"429 after an effect", nil, []string{"Status", "429"}, 200, 200, 1, 1},
		{"401 after an effect", nil, []string{"Status", "401"}, 200, 200, 1, 1},
		{"429 without an effect", nil, []string{"Status", "429", "Charges", "no"}, 429, 201, 2, 1},
		{"401 without an effect", nil, []string{"Status", "401", "Charges", "no"}, 401, 201, 2, 1},
		{"an expired login", nil, []string{"Status", "401", "Charges", "no", "Lookup-Status", "401"}, 401, 201, 2, 1},
		{"a failed lookup after an effect", nil, []string{"Status", "401", "Lookup-Status", "500"}, 504, 200, 1, 2},
		{"a throttled lookup after an effect", nil, []string{"Status", "429", "Lookup-Status", "429"}, 429, 200, 1, 2},
		{"a throttled lookup without an effect", nil, []string{"Status", "429", "Charges", "no", "Lookup-Status", "429"}, 429, 201, 2, 2},
		{"a response that is streamed", nil, []string{"Status", "429", "Size", "2000000"}, 429, 200, 1, 1},
		{"the service's report", nil, []string{"Status", "429", "Outcome", "not-executed"}, 429, 201, 2, 0},
		{"another rejection", nil, []string{"Status", "421"}, 421, 201, 2, 0},
		{"no lookup", func(r *Route) { *r = plainRoute }, []string{"Status", "429"}, 429, 201, 2, 0},
		{"a forged delivery", webhook, []string{"Status", "401", "Charges", "no", "Lookup-Status", "500"}, 401, 201, 2, 0},
		{"a throttled delivery after an effect", webhook, []string{"Status", "429"}, 200, 200, 1, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			route := with(plainRoute, addLookup)
			if c.change != nil {
				c.change(&route)
			}
			runTill(t, Config{Routes: []Route{route}}, func(s *till) {
				s.pay("k", c.headers...).want(c.first)
				time.Sleep(time.Second) // less than lookup_after
				s.pay("k").want(c.retry)
				s.want(c.runs, c.lookups)
			})
		})
	}
}

func TestLongRateLimit(t *testing.T) {
	runTill(t, Config{Routes: []Route{with(plainRoute, addLookup)}}, func(s *till) {
		throttled := []string{"Status", "429", "Charges", "no", "Lookup-Status", "429"}
		for i := range 30 {
			if r := s.pay(fmt.Sprint(i), throttled...).want(429); r.took > 0 {
				t.Fatalf("the breaker has delayed request %d", i)
			}
		}
		time.Sleep(time.Hour)
		s.pay("0", throttled...).want(409, "outcome_unknown", `"retry":"same_key"`)
		s.pay("0").want(201)
	})
}

func TestRejectionOfAnotherAccountsKey(t *testing.T) {
	for name, lookupStatus := range map[string]string{"at once": "", "after a throttled lookup": "429"} {
		t.Run(name, func(t *testing.T) {
			runTill(t, Config{Routes: []Route{with(plainRoute, addLookup)}}, func(s *till) {
				s.pay("k").want(201)
				s.pay("k", "X-Account", "bob", "Status", "429", "Lookup-Status", lookupStatus) // The lookup ignores this header.
				s.pay("k", "X-Account", "bob").want(409, "outcome_unknown", `"retry":"stop"`)
				s.config.Routes[0].ProbeByAccount = true
				s.restart()
				s.pay("k", "X-Account", "bob").want(200)
			})
		})
	}
}

// TestLookupsLeaveRoomInRateLimit has a limiter that also counts the lookups, and clients that all return when its window begins.
func TestLookupsLeaveRoomInRateLimit(t *testing.T) {
	const keys, limit, window = 12, 4, 3 * time.Second
	runTill(t, Config{Routes: []Route{with(plainRoute, addLookup)}}, func(s *till) {
		s.stop() // The new gateway also has lookups in the background.
		used := map[int64]int{}
		s.admits = func() bool {
			n := time.Now().UnixNano() / int64(window)
			used[n]++
			return used[n] <= limit
		}
		var err error
		if s.g, err = New(s.config, Deps{Keeper: s.keeper, Dial: s.listener.Dial, Logger: slog.New(slog.DiscardHandler)}); err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		var clients sync.WaitGroup
		for i := range keys {
			clients.Go(func() {
				for s.pay(fmt.Sprint(i)).Code >= 400 && time.Since(start) < time.Hour {
					time.Sleep(window - time.Duration(time.Now().UnixNano())%window)
				}
			})
		}
		clients.Wait()
		if took := time.Since(start); took > 2*keys/limit*window+2*window || s.runs != keys {
			t.Errorf("%d operations took %s, want %d at two requests each", s.runs, took, keys)
		}
	})
}

package gateway

import (
	"fmt"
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

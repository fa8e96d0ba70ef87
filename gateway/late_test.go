package gateway

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
)

// passTwoDays ends the retention of all records.
func (s *till) passTwoDays() {
	synctest.Wait()
	s.keeper.clockAhead.Add((48 * time.Hour).Milliseconds())
}

func TestLateRetry(t *testing.T) {
	for name, c := range map[string]struct {
		status       int
		outcome      string
		isRemembered bool
	}{
		"success":            {status: 201, isRemembered: true},
		"4xx with an effect": {status: 400, outcome: "executed", isRemembered: true},
		"decline":            {status: 402},
		"decline with a 200": {status: 200, outcome: "declined"},
	} {
		t.Run(name, func(t *testing.T) {
			runTill(t, Config{Routes: []Route{{Match: payOnce.Match, Wait: "5s"}}}, func(s *till) {
				headers := []string{"Status", strconv.Itoa(c.status)}
				if c.outcome != "" {
					headers = append(headers, "Outcome", c.outcome)
				}
				s.pay("a", headers...).want(c.status)
				s.passTwoDays()
				if c.isRemembered {
					s.pay("a").refused(onced.CodeKeyExpired, onced.RetryStop)
				} else {
					s.pay("a").want(201)
				}
			})
		})
	}
}

// TestLateRetryStartsNothing verifies that the refusals without a record are final, and cause no lookup.
func TestLateRetryStartsNothing(t *testing.T) {
	runTill(t, Config{Routes: []Route{with(payOnce, addLookup)}}, func(s *till) {
		s.pay("a").want(201)
		s.passTwoDays()
		s.pay("a").refused(onced.CodeKeyExpired, onced.RetryStop)
		s.pay("a", "Prefer", "respond-async").refused(onced.CodeKeyExpired, onced.RetryStop)
		s.pay("a", "Sec-Fetch-Mode", "navigate").want(409, "This form was already sent")
		s.pay("b").done()
		if s.runs != 1 || len(s.lookups) != 0 {
			s.t.Errorf("got %d runs and %d lookups", s.runs, len(s.lookups))
		}
	})
}

func TestObservedLateRetry(t *testing.T) {
	runTill(t, Config{Routes: []Route{with(payOnce, func(r *Route) { r.Mode = "observe" })}}, func(s *till) {
		s.pay("a").want(201)
		s.passTwoDays()
		s.pay("a").want(201)
		s.pay("b").want(201)
		synctest.Wait()
		if got := observedCounts(s.g); got != "first=1 guarded=1 refused=1" {
			s.t.Errorf("got the counts %s", got)
		}
	})
}

package gateway

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/routetable"
)

func (s *gapTest) setMode(mode string) {
	s.Helper()
	if err := s.reload(func(r *Route) { r.Mode = mode }); err != nil {
		s.Fatal(err)
	}
}

// bypass observes requests of the account "a" while the cluster is down. It returns the route's digest.
func (s *gapTest) bypass(keys ...string) string {
	s.table.hook(&s.table.reserve, func() error { return onced.Problemf(onced.CodeUnavailable, "no majority") })
	s.setMode("observe")
	for _, key := range keys {
		sendPayment(s.g, "a", "shop", key, nil)
	}
	time.Sleep(time.Minute)
	s.table.hook(&s.table.reserve, nil)
	return s.g.config.Load().claimed[0].digest
}

func (s *gapTest) startGap(digest string) error {
	return s.table.Routes().(routetable.Table).StartGaps(s.Context(), []string{digest})
}

func TestGapAfterBypass(t *testing.T) {
	for byAccount, retry := range map[bool]string{true: "200", false: "409 stop"} {
		runGapTest(t, byAccount, func(s *gapTest) {
			if err := s.startGap(s.bypass("k")); err != nil {
				s.Fatal(err)
			}
			if err := s.reload(func(r *Route) { r.Scope = "route" }); !errors.Is(err, ErrHidesKeys) {
				s.Errorf("a change that would drop the gap: got %v, want a refusal", err)
			}
			s.config.Routes[0].Scope = probing.Scope
			s.setMode("protect")
			s.expect("a", retry, 1)
			if byAccount {
				s.expect("b", "503 same_key", 0) // An unrecorded attempt can still be running.
				time.Sleep(quietTime)
				s.expect("b", "201", 1)
			}
		})
	}
}

func TestNoGapForRetiredRoute(t *testing.T) {
	runGapTest(t, true, func(s *gapTest) {
		s.expect("a", "201", 1)
		retired := s.g.config.Load().claimed[0].digest
		s.changeScope()
		if err := s.startGap(retired); onced.CodeOf(err) != onced.CodeInvalidRequest {
			s.Errorf("got %v, want a refusal", err)
		}
	})
}

func TestUnrecordedRequestsAreReported(t *testing.T) {
	for _, c := range []struct {
		name, key, cure string
		route           Route
	}{
		{"lookup", "k", ", and check whether", probing},
		{"quoted key", `"k"`, ", and import their keys", probing},
		{"no lookup", "k", ", and import their keys", Route{Match: probing.Match}},
	} {
		t.Run(c.name, func(t *testing.T) {
			runGapTest(t, true, func(s *gapTest) {
				s.config.Routes = []Route{c.route}
				want := "run onced gap start " + s.bypass(c.key, c.key, c.key) + c.cure
				if strings.Count(s.log.String(), want) != 1 {
					s.Errorf("want one warning with %q, got:\n%s", want, s.log)
				}
			})
		})
	}
}

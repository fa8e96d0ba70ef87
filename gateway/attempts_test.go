package gateway

import (
	"net/http"
	"slices"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/testenv"
)

// expectSettled checks the outcome of each attempt, and who has settled it.
func expectSettled(t *testing.T, attempts []onced.Attempt, want ...string) {
	t.Helper()
	var got []string
	for _, a := range attempts {
		got = append(got, a.Outcome+" by "+a.SettledBy)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the attempts are %q, want %q", got, want)
	}
}

func TestAttemptsAfterLookupOfDuplicate(t *testing.T) {
	for lookUp, want := range map[string][]string{
		chargeFound:    {"executed by lookup"},
		chargeNotFound: {"not_executed by lookup", "executed by holder"},
	} {
		l := startPaymentService(t)
		l.setCharge(failed)
		l.setLookUp(lookUp)
		route := probing
		route.ProbeAfter = "1m"
		gw := startGateway(t, l.fakeUpstream, Deps{}, route)
		gw.send(charge("k", "x")).expect(t, 500, "")
		l.setCharge(created)
		gw.keeper.clockAhead.Store(61_000)
		gw.send(charge("k", "x")).expect(t, 201, "")
		expectSettled(t, gw.record("k").Attempts, want...)
	}
}

func TestAttemptsAfterLookupInBackground(t *testing.T) {
	for want, c := range map[string]struct {
		lookUp http.HandlerFunc
		state  onced.State
	}{"executed by lookup": {found, onced.StateCompleted}, "not_executed by lookup": {notExecuted, onced.StateAbsent}} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			a := &adviceTest{fail: breaks, lookUp: c.lookUp}
			defer a.start(t, policy("probe"))()
			a.send()
			a.settles(t, c.state)
			next := onced.ReserveRequest{ID: onced.ID{Tenant: "default", Key: "k"}}
			_, _ = a.gateways[1].Keeper.Reserve(t.Context(), next) // An unused key has no record.
			expectSettled(t, a.recordOf(t).Attempts[:1], want)
		})
	}
}

func TestAttemptsAfterLookupInGap(t *testing.T) {
	runGapTest(t, true, func(s *gapTest) {
		s.expect("a", "201", 1)
		s.restore()
		s.expect("a", "200", 1)
		expectSettled(s.T, s.expectRecord("a", onced.StateCompleted).Attempts, "executed by lookup")
	})
}

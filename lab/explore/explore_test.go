package explore

import (
	"os"
	"strconv"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/testenv"
)

// scenarios are the policies for an unknown outcome, with the defaults of a route. Only the
// retention is short, so that late calls can meet the next use of the key. With a short lease, a
// lease can expire while a call is in flight. The last scenarios have a gap.
var scenarios = []Scenario{
	{Name: "hold", Lease: 30_000, Retention: 2000, Tombstone: 1000, Timeout: 30_000, After: 30_000, Deadline: 10_000, Requests: 3},
	{Name: "lookup", LookUp: true, Lease: 30_000, Retention: 2000, Timeout: 30_000, After: 30_000, Deadline: 10_000, Requests: 3},
	{Name: "retry", Retry: true, Lease: 30_000, Retention: 2000, Timeout: 30_000, After: 30_000, Deadline: 10_000, Requests: 3},
	{Name: "short lease", LookUp: true, Lease: 2000, Retention: 2000, Timeout: 1000, After: 1000, Deadline: 6000, Requests: 2},
	withGap("restore", onced.GapRestore, 3, false),
	withGap("shared lookup", onced.GapRestore, 2, true),
	withGap("change", onced.GapChange, 2, false),
}

func withGap(name string, cause onced.GapCause, requests uint8, shared bool) Scenario {
	return Scenario{
		Name: name, LookUp: true, Gap: cause, Shared: shared,
		Lease: 2000, Retention: 3_600_000, Timeout: 10_000, After: 1000, Deadline: 6000, Requests: requests,
	}
}

// services are the scenarios without a gateway.
var services = []Service{
	{Name: "client lookup", Requests: 3, Polls: 2, Fewer: 1},
	{Name: "client restore", Requests: 2, Polls: 1, Restore: true, Fewer: 1},
	{Name: "client shared lookup", Requests: 2, Polls: 1, Restore: true, Shared: true, Fewer: 1},
	{Name: "steps", Requests: 3, Fewer: 1, Steps: []Step{{LookUp: true}, {}, {Retry: true}}},
	{Name: "caught step", Requests: 3, Fewer: 1, Steps: []Step{{Retry: true, Caught: true}, {LookUp: true}}},
	{Name: "parallel steps", Requests: 2, Fewer: 1, Parallel: true, Steps: []Step{{LookUp: true}, {LookUp: true, Caught: true}}},
	{Name: "restored steps", Requests: 2, Restore: true, Fewer: 2, Steps: []Step{{LookUp: true}, {LookUp: true}}},
}

// orders are the scenarios with a guard.
var orders = []Order{
	{Name: "order", Keys: 3, Requests: 3, Allow: true, Fewer: 1},
	{Name: "order lookup", Keys: 2, Requests: 3, LookUp: true, Fewer: 1},
	{Name: "order retry", Keys: 2, Requests: 3, Retry: true},
	{Name: "order expiry", Keys: 2, Requests: 3, Expires: true, Fewer: 1},
	{Name: "order client", Keys: 2, Requests: 3, Client: true, LookUp: true, Fewer: 1},
	{Name: "order steps", Keys: 2, Requests: 3, Client: true, LookUp: true, Steps: 2, Fewer: 1},
	{Name: "order restore", Keys: 2, Requests: 3, Client: true, LookUp: true, Steps: 1, Restore: true, Fewer: 2},
	{Name: "refunds", Keys: 3, Requests: 3, LookUp: true, OneAtATime: true, Fewer: 1},
	{Name: "refund steps", Keys: 2, Requests: 3, Client: true, Steps: 2, OneAtATime: true, Fewer: 2},
}

// payments are the scenarios with the lookup of an order.
var payments = []Pays{
	{Name: "pays", Requests: 3, Periods: 3, Proof: true},
	{Name: "pays without proof", Requests: 3, Periods: 2},
	{Name: "pays restore", Requests: 2, Periods: 3, Proof: true, Restore: true},
	{Name: "pays resume", Requests: 2, Periods: 3, Proof: true, Named: true},
	{Name: "pays race", Requests: 3, Periods: 1, Proof: true, Named: true}, // a first attempt, a resume, and a retry
}

// maxStates keeps each search within about 4 GiB of memory.
const maxStates = 10_000_000

// TestSearch verifies that no history with a limited number of faults breaks an invariant.
func TestSearch(t *testing.T) {
	if testing.Short() {
		testenv.NotInThisRun(t, "the check search runs it")
	}
	for _, s := range scenarios {
		s.Faults = Faults{Total: faults(t), Calls: 2, Breaks: 2, Refusals: 2, Others: 1}
		if s.Gap != "" { // The gap counts as a fault. With more than three others, there are too many states.
			s.Faults.Total = min(max(s.Faults.Total, 1)-1, 3)
		}
		t.Run(s.Name, func(t *testing.T) { checkSearch(t, newGateways(s)) })
	}
	for _, s := range services {
		s.Faults = Faults{Total: min(max(faults(t), s.Fewer), 4) - s.Fewer, Calls: 2, Breaks: 2, Refusals: 1, Others: 1}
		t.Run(s.Name, func(t *testing.T) { checkSearch(t, newServiceModel(s)) })
	}
	for _, s := range orders {
		s.Faults = Faults{Total: min(max(faults(t), s.Fewer), 4) - s.Fewer, Calls: 2, Breaks: 2, Refusals: 1, Others: 1}
		t.Run(s.Name, func(t *testing.T) { checkSearch(t, newOrderModel(s)) })
	}
	for _, s := range payments {
		s.Periods += int32(faults(t)) - 3
		t.Run(s.Name, func(t *testing.T) { checkSearch(t, newPaysModel(s)) })
	}
}

func checkSearch[W comparable](t *testing.T, m model[W]) {
	if os.Getenv("ONCED_EXPLORE_FAULTS") == "" { // Larger searches need too much memory to run together.
		t.Parallel()
	}
	r := Search(m, maxStates)
	t.Logf("%d states, up to %d events", r.States, r.Depth)
	if r.Broken != "" {
		t.Errorf("%s\n%s", r.Broken, r.Story())
	} else if !r.Complete {
		t.Errorf("there are more than %d states; search with fewer faults", maxStates)
	}
}

// faults returns the number of faults in one history.
func faults(t *testing.T) uint8 {
	text := os.Getenv("ONCED_EXPLORE_FAULTS")
	if text == "" {
		if testing.Short() {
			return 2
		}
		return 3
	}
	n, err := strconv.ParseUint(text, 10, 8)
	if err != nil {
		t.Fatalf("ONCED_EXPLORE_FAULTS: %v", err)
	}
	return uint8(n)
}

//go:build exhaustive

package explore

import (
	"os"
	"strconv"
	"testing"
)

// maxStates keeps each search within about 4 GiB of memory.
const maxStates = 10_000_000

// TestSearch verifies that no history with a limited number of faults breaks an invariant.
func TestSearch(t *testing.T) {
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
	for _, s := range months {
		t.Run(s.Name, func(t *testing.T) { checkSearch(t, newLateModel(s)) })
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
		return 3
	}
	n, err := strconv.ParseUint(text, 10, 8)
	if err != nil {
		t.Fatalf("ONCED_EXPLORE_FAULTS: %v", err)
	}
	return uint8(n)
}

func TestEqualStatesAfterMoreFaults(t *testing.T) { checkEqualStates(t, faults(t)-1) }

package explore

import (
	"maps"
	"testing"
)

// TestEqualStatesHaveEqualFutures verifies that the search may treat two states as the same if
// their hashes are equal: the same states follow from both. It fails after a change of fsm.Row if
// the methods encodeRow do not make the new field independent of the absolute time.
func TestEqualStatesHaveEqualFutures(t *testing.T) { checkEqualStates(t, 1) }

// checkEqualStates checks the states that histories with up to this number of faults reach.
func checkEqualStates(t *testing.T, total uint8) {
	for _, rules := range scenarios {
		rules.Faults = Faults{Total: min(total, 2), Calls: 2, Breaks: 1, Refusals: 1, Others: 1}
		if rules.Gap != "" {
			rules.Faults.Total = 1
		}
		t.Run(rules.Name, func(t *testing.T) { checkFutures(t, newGateways(rules)) })
	}
	for _, rules := range services {
		rules.Faults = Faults{Total: max(total, rules.Fewer) - rules.Fewer, Calls: 2, Breaks: 1, Refusals: 1, Others: 1}
		t.Run(rules.Name, func(t *testing.T) { checkFutures(t, newServiceModel(rules)) })
	}
	for _, rules := range orders {
		rules.Faults = Faults{Total: min(max(total, rules.Fewer)-rules.Fewer, 1), Calls: 2, Breaks: 1, Refusals: 1, Others: 1}
		t.Run(rules.Name, func(t *testing.T) { checkFutures(t, newOrderModel(rules)) })
	}
}

func checkFutures[W comparable](t *testing.T, m model[W]) {
	t.Parallel()
	known, queue := map[uint64]W{}, []W{m.first()}
	for ; len(queue) > 0; queue = queue[1:] {
		for h, next := range futures(m, &queue[0]) {
			same, ok := known[h]
			if !ok {
				known[h], queue = next, append(queue, next)
			} else if same != next && !maps.EqualFunc(futures(m, &same), futures(m, &next), func(W, W) bool { return true }) {
				t.Fatalf("two states have the same hash, but different states follow (see the method hash), from\n%+v and\n%+v", same, next)
			}
		}
	}
	t.Logf("%d states", len(known))
}

// futures returns the states that can follow from w by their hashes.
func futures[W comparable](m model[W], w *W) map[uint64]W {
	states := map[uint64]W{}
	m.successors(w, func(n successor[W]) bool {
		states[n.hash] = *n.state
		return true
	})
	return states
}

package explore

import (
	"maps"
	"testing"
)

// TestEqualStatesHaveEqualFutures verifies that the search may treat two states as the same if
// their hashes are equal: the same states follow from both. It fails after a change of fsm.Row if
// encoder.encodeRow does not make the new field independent of the absolute time.
func TestEqualStatesHaveEqualFutures(t *testing.T) {
	for _, rules := range scenarios {
		t.Run(rules.Name, func(t *testing.T) {
			t.Parallel()
			rules.Faults = Faults{Total: 2, Calls: 2, Breaks: 1, Refusals: 1, Others: 1}
			if testing.Short() || rules.Gap != "" {
				rules.Faults.Total = 1
			}
			s := newSearch(&rules)
			known, queue := map[uint64]world{}, []world{s.first()}
			for ; len(queue) > 0; queue = queue[1:] {
				for h, next := range s.futures(&queue[0]) {
					same, ok := known[h]
					if !ok {
						known[h], queue = next, append(queue, next)
					} else if same != next && !equalKeys(s.futures(&same), s.futures(&next)) {
						t.Fatalf("two states have the same hash, but different states follow (see encoder.hash), from\n%+v and\n%+v", same, next)
					}
				}
			}
			t.Logf("%d states", len(known))
		})
	}
}

// futures returns the states that can follow from w by their hashes.
func (s *search) futures(w *world) map[uint64]world {
	states := map[uint64]world{}
	s.successors(w, func(_ event, state *sim) bool {
		states[s.encoder.hash(state)] = state.world
		return true
	})
	return states
}

func equalKeys(a, b map[uint64]world) bool {
	return maps.EqualFunc(a, b, func(world, world) bool { return true })
}

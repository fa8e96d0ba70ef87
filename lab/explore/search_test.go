package explore

import (
	"fmt"
	"strings"
)

// Result is what a search found.
type Result struct {
	States   int      // distinct states
	Depth    int      // events in the longest history that was searched
	Complete bool     // the search covered all states
	Broken   string   // the invariant that does not hold, or ""
	History  []string // the shortest history that breaks it, one sentence for each event
}

// Story returns the history as a numbered list.
func (r Result) Story() string {
	var b strings.Builder
	for i, sentence := range r.History {
		fmt.Fprintf(&b, "%3d. %s\n", i+1, sentence)
	}
	return b.String()
}

// search is a breadth-first search. Each state has a number. For each state, parents and events
// hold the previous state and the event that led from it.
type search struct {
	rules   *Scenario
	pool    *pool
	encoder encoder
	seen    set
	parents []uint32
	events  []event
}

func newSearch(rules *Scenario) *search {
	return &search{rules: rules, pool: newPool(), parents: []uint32{0}, events: []event{{}}}
}

// Search explores the scenario until it has found all states, limit states, or a state that breaks
// an invariant.
func Search(rules Scenario, limit int) Result {
	s := newSearch(&rules)
	level, first := newQueue(s.first()), uint32(0)
	result := Result{States: 1}
	for ; level.len() > 0; result.Depth++ {
		next := newQueue()
		last := uint32(len(s.parents))
		for i := range level.len() {
			if broken := s.expand(level.at(i), first+uint32(i), next); broken != "" {
				return s.found(result, broken)
			}
			if len(s.parents) >= limit {
				result.States = len(s.parents)
				return result
			}
		}
		level, first = next, last
		result.States = len(s.parents)
	}
	result.Complete = true
	return result
}

// first returns the state in which nothing has happened.
func (s *search) first() world {
	state := sim{world: world{now: 1000, requests: s.rules.Requests, left: s.rules.Faults.limits()}, rules: s.rules, pool: s.pool}
	if s.rules.Gap != "" {
		state.claimRoute(0)
	}
	return state.world
}

// expand adds the states that follow from w, whose number is parent. It returns the invariant that
// one of them breaks.
func (s *search) expand(w *world, parent uint32, next *queue) (broken string) {
	s.successors(w, func(e event, state *sim) bool {
		if broken = state.broken; broken == "" && !s.seen.add(s.encoder.hash(state)) {
			return true
		}
		s.parents, s.events = append(s.parents, parent), append(s.events, e)
		next.push(&state.world)
		return broken == ""
	})
	return broken
}

// successors calls visit with each state that can follow from w, until it returns false. After an
// event that causes several calls to the cluster, each of them can be the delayed one.
func (s *search) successors(w *world, visit func(event, *sim) bool) {
	var list [64]event
	state := sim{world: *w, rules: s.rules, pool: s.pool}
	for _, e := range state.possibleEvents(list[:0]) {
		for calls := uint8(0); e.delayed <= calls; e.delayed++ {
			state.world = *w
			state.applyEvent(e)
			if e.delayed == 0 && state.left.allowsDelay() {
				calls = state.sent
			}
			if !visit(e, &state) {
				return
			}
		}
	}
}

// found returns the result of a search whose last event broke an invariant.
func (s *search) found(r Result, broken string) Result {
	r.States, r.Broken = len(s.parents), broken
	var events []event
	for i := uint32(len(s.parents) - 1); i != 0; i = s.parents[i] {
		events = append(events, s.events[i])
	}
	state := sim{world: s.first(), rules: s.rules, pool: s.pool}
	for i := len(events) - 1; i >= 0; i-- {
		r.History = append(r.History, state.describe(events[i]))
	}
	r.Depth = len(events)
	return r
}

const chunk = 1 << 14

// queue holds the states of one depth in chunks, so that it never copies them.
type queue struct {
	chunks [][]world
	n      int
}

func newQueue(states ...world) *queue {
	q := &queue{}
	for i := range states {
		q.push(&states[i])
	}
	return q
}

func (q *queue) len() int { return q.n }

func (q *queue) at(i int) *world { return &q.chunks[i/chunk][i%chunk] }

func (q *queue) push(w *world) {
	if q.n%chunk == 0 {
		q.chunks = append(q.chunks, make([]world, 0, chunk))
	}
	last := &q.chunks[len(q.chunks)-1]
	*last = append(*last, *w)
	q.n++
}

// set is a set of 64-bit hashes. It treats the hash 0 as 1.
type set struct {
	slots []uint64
	n     int
}

// add adds h and reports whether it is new.
func (s *set) add(h uint64) bool {
	h = max(h, 1)
	if 4*s.n >= 3*len(s.slots) {
		s.grow()
	}
	for i := h; ; i++ {
		switch slot := &s.slots[i&uint64(len(s.slots)-1)]; *slot {
		case h:
			return false
		case 0:
			*slot = h
			s.n++
			return true
		}
	}
}

func (s *set) grow() {
	old := s.slots
	s.slots, s.n = make([]uint64, max(1<<16, 2*len(old))), 0
	for _, h := range old {
		if h != 0 {
			s.add(h)
		}
	}
}

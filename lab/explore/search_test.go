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

// model is a world with states of type W, which has no pointers.
type model[W comparable] interface {
	// first returns the state in which nothing has happened.
	first() W
	// successors calls visit with each state that can follow from w, until it returns false.
	successors(w *W, visit func(successor[W]) bool)
	// describe applies an event to w and returns what happened.
	describe(w *W, e event) string
}

// successor is the result of an event. It is valid only until the next one.
type successor[W any] struct {
	event  event
	state  *W
	hash   uint64 // the identity of the state
	broken string // the invariant that the event broke, or ""
}

// search is a breadth-first search. Each state has a number. For each state, parents and events
// hold the previous state and the event that led from it.
type search[W comparable] struct {
	model[W]
	seen    set
	parents []uint32
	events  []event
}

// Search explores the model until it has found all states, limit states, or a state that breaks
// an invariant.
func Search[W comparable](m model[W], limit int) Result {
	s := &search[W]{model: m, parents: []uint32{0}, events: []event{{}}}
	level, first := &queue[W]{}, uint32(0)
	level.push(new(s.first()))
	result := Result{States: 1}
	for ; level.len() > 0; result.Depth++ {
		next := &queue[W]{}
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

// expand adds the states that follow from w, whose number is parent. It returns the invariant that
// one of them breaks.
func (s *search[W]) expand(w *W, parent uint32, next *queue[W]) (broken string) {
	s.successors(w, func(n successor[W]) bool {
		if broken = n.broken; broken == "" && !s.seen.add(n.hash) {
			return true
		}
		s.parents, s.events = append(s.parents, parent), append(s.events, n.event)
		next.push(n.state)
		return broken == ""
	})
	return broken
}

// found returns the result of a search whose last event broke an invariant.
func (s *search[W]) found(r Result, broken string) Result {
	r.States, r.Broken = len(s.parents), broken
	var events []event
	for i := uint32(len(s.parents) - 1); i != 0; i = s.parents[i] {
		events = append(events, s.events[i])
	}
	state := s.first()
	for i := len(events) - 1; i >= 0; i-- {
		r.History = append(r.History, s.describe(&state, events[i]))
	}
	r.Depth = len(events)
	return r
}

const chunk = 1 << 12

// queue holds the states of one depth in chunks, so that it never copies them.
type queue[W any] struct {
	chunks [][]W
	n      int
}

func (q *queue[W]) len() int { return q.n }

func (q *queue[W]) at(i int) *W { return &q.chunks[i/chunk][i%chunk] }

func (q *queue[W]) push(w *W) {
	if q.n%chunk == 0 {
		q.chunks = append(q.chunks, make([]W, 0, chunk))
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

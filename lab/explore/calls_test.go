package explore

import "github.com/onced/onced/fsm"

// call sends a gateway's call to the cluster, which decides it immediately unless it is delayed.
func (s *sim) call(i int, c call) {
	c.sentAt, c.notAfter, c.route = s.now, s.clock()+s.rules.Deadline, s.callers[i].route
	s.callers[i].call = c
	if !s.isDelayed() && s.sent < maxCalls {
		s.deliver(i, decides)
	}
}

// maxCalls is the number of calls that one event can cause. A gateway that keeps repeating a
// refused call pauses after that.
const maxCalls = 10

// post sends a call whose result nobody waits for.
func (s *sim) post(c call) {
	if s.isDelayed() {
		s.detach(c)
	} else {
		s.decide(c)
	}
}

// detach keeps a call that can still arrive although nobody waits for the result.
func (s *sim) detach(c call) {
	for i := range s.detached {
		if s.detached[i].verb == none {
			s.detached[i] = c
			return
		}
	}
	panic("too many calls in flight")
}

// hasRoom reports whether there is room for the calls that one more event can detach.
func (s *sim) hasRoom() bool {
	n := 0
	for _, c := range s.detached {
		if c.verb != none {
			n++
		}
	}
	return n <= maxDetached-4
}

// deliver has the cluster decide a gateway's call. k determines what happens to the result.
func (s *sim) deliver(i int, k kind) {
	c := s.callers[i].call
	s.decide(c)
	switch {
	case k == losesResult:
		s.callers[i].call.repeated = true
		return
	case s.result.Outcome == fsm.OutcomeLate:
		s.giveUp(i) // an earlier try may have been in time
		return
	case k == decidesTwice:
		s.detach(c)
		c.repeated = true
	}
	if c.verb == reserve && c.repeated && s.result.Outcome != fsm.OutcomeReserved && s.result.Outcome != fsm.OutcomeRepeated {
		s.cancel(c)
	}
	s.receive(i)
}

// giveUp ends a call whose result the gateway does not know. If it is a reserve, the node cancels
// its owner.
func (s *sim) giveUp(i int) {
	c := s.callers[i].call
	if s.clock() <= c.notAfter {
		s.detach(c)
	}
	if c.verb == reserve {
		s.cancel(c)
	}
	s.result = fsm.Result{Outcome: fsm.OutcomeLate}
	s.receive(i)
}

// cancel revokes whatever the owner of a reserve may have received. A delayed cancel always arrives, because
// the node repeats it.
func (s *sim) cancel(reserve call) {
	result := s.result
	s.post(call{verb: cancel, owner: reserve.owner, route: reserve.route})
	s.result = result
}

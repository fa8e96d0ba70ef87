package explore

import (
	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
)

var sweep = &command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 10}}}

// leaderAhead is how far the clock of a new leader is ahead. From then on, the clock runs 1 percent
// too fast.
const leaderAhead = 100

// clocks are real time and the cluster's clock.
type clocks struct {
	now  int32
	skew int32 // by which the cluster's clock is ahead
	fast bool  // the cluster's clock runs too fast
}

// clock returns the cluster's time.
func (s *clocks) clock() int32 { return s.now + s.skew }

// move lets time pass, and moves the cluster's clock forward by the same amount plus ahead.
func (s *clocks) move(passed, ahead int32) {
	s.now, s.skew = s.now+passed, s.skew+ahead
	if s.fast {
		s.skew += passed / 100
	}
}

// timeAt returns the time at which the cluster's clock reaches t.
func (s *clocks) timeAt(t int32) int32 {
	left := t - s.clock()
	if !s.fast || left <= 0 {
		return s.now + left
	}
	passed := left * 100 / 101
	for passed+passed/100 < left {
		passed++
	}
	return s.now + passed
}

// nextChange returns the next time at which something changes by itself.
func (s *sim) nextChange() (int32, bool) {
	next := int32(1 << 30)
	add := func(at int32) {
		if at > s.now {
			next = min(next, at)
		}
	}
	s.addRow(add)
	add(s.timeAt(s.quietAt()))
	for i := range s.callers {
		c := &s.callers[i]
		if c.call.verb != none {
			add(s.timeAt(c.call.notAfter + 1))
			if c.call.verb == reserve || c.call.verb == renew {
				add(c.call.sentAt + s.sendWithin())
			}
		}
		if c.working {
			add(c.gaveUpAt)
		}
	}
	for _, o := range s.abandoned {
		if o.attempt != 0 {
			add(o.endsAt)
		}
	}
	if s.resolver.step == hasRead {
		add(s.timeAt(s.resolver.endsAt))
	}
	return next, next != 1<<30
}

// addRow adds the moments at which the record's state changes, or at which a lookup can show that
// nothing happened.
func (s *sim) addRow(add func(int32)) {
	row := s.current()
	if row == nil {
		return
	}
	if row.Phase == fsm.PhaseRunning && s.renewer(row) == nil {
		add(s.timeAt(int32(row.LeaseUntil)))
	}
	if due := row.Due(); due != 0 && s.rules.Gap == "" {
		add(s.timeAt(int32(due)))
	}
	if s.rules.LookUp && s.state() == onced.StateUnknown {
		add(s.timeAt(s.attemptEnds(row)))
	}
}

// renews reports whether the gateway of c renews its lease, as it does from the start of the
// operation until its outcome is recorded.
func (s *sim) renews(c *caller) bool {
	row := s.current()
	return row != nil && row.Phase == fsm.PhaseRunning && row.ReportedUnknownAt == 0 && c.active && c.ran && !c.cut && uint64(c.state.Token) == row.Token
}

func (s *sim) renewer(row *fsm.Row) *caller {
	for i := range s.callers {
		if s.renews(&s.callers[i]) {
			return &s.callers[i]
		}
	}
	return nil
}

// pass moves time to at. Gateways renew their leases in the meantime.
func (s *sim) pass(at int32) {
	for row := s.current(); row != nil && s.renewer(row) != nil && s.timeAt(int32(row.LeaseUntil)) <= at; row = s.current() {
		s.advance(s.timeAt(int32(row.LeaseUntil)-1), 0)
		s.decide(call{verb: renew, token: uint8(row.Token), route: s.gap.route})
	}
	s.advance(at, 0)
	s.expire()
}

// advance moves time forward to now. It moves the cluster's clock forward by the same amount plus
// ahead. If that ends the retention of the key, the next request begins a new operation.
func (s *sim) advance(now, ahead int32) {
	before, passed := s.state(), max(0, now-s.now)
	s.move(passed, ahead)
	if s.story != nil && passed > 0 {
		s.narrateTime(passed, before)
	}
	if before == onced.StateAbsent || s.state() != onced.StateAbsent {
		return
	}
	s.ledger = ledger{}
	for i := range s.callers {
		s.callers[i].orphan = s.callers[i].working
	}
	for i := range s.abandoned {
		s.abandoned[i] = operation{}
	}
}

// expire ends abandoned operations whose time is over, and detached calls whose deadline has
// passed. The calls arrive now, and must have no effect.
func (s *sim) expire() {
	for i := range s.abandoned {
		if s.abandoned[i].endsAt <= s.now {
			s.abandoned[i] = operation{}
		}
	}
	for i, c := range s.detached {
		if c.notAfter != 0 && s.clock() > c.notAfter {
			s.detached[i] = call{}
			s.decide(c)
		}
	}
}

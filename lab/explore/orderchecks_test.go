package explore

import (
	"iter"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

func (s *shop) isCharged(record uint8) bool { return s.charged[record/parts]>>(record%parts)&1 != 0 }

// isPaid reports whether a key other than except has had an effect, after which once_per must refuse all others.
func (s *shop) isPaid(except uint8) bool {
	for k := range s.keys {
		if k != except && s.charged[k] != 0 && s.allowed>>k&1 == 0 {
			return !s.rules.OneAtATime
		}
	}
	return false
}

// charge has the provider carry out a call.
func (s *shop) charge(record uint8) {
	if s.isPaid(record / parts) {
		s.fail("The provider charges two keys for one order.")
	}
	if s.isCharged(record) && !s.rules.Retry {
		s.fail("The provider carries out %s twice.", recordName(record))
	}
	s.charged[record/parts] |= 1 << (record % parts)
}

// payments returns the calls that the provider can still carry out.
func (s *shop) payments() iter.Seq[payment] {
	return func(yield func(payment) bool) {
		for _, a := range s.attempts() {
			if a.working.lastAt != 0 && !yield(a.working) {
				return
			}
		}
		for _, p := range s.late {
			if p.lastAt != 0 && !yield(p) {
				return
			}
		}
	}
}

// checkAlone verifies that the provider is not working for another key when it receives a record.
func (s *shop) checkAlone(record uint8) {
	for p := range s.payments() {
		if p.record/parts != record/parts {
			s.fail("Two keys for one order run at the same time.")
		}
	}
}

// checkRefusal verifies the refusal of a guard. before is the key's row before the reserve.
func (s *shop) checkRefusal(m orderCall, before *fsm.Row, r fsm.Result) {
	switch {
	case s.row(m.record) != before:
		s.fail("A refusal has changed the record of its key.")
	case m.stores:
		s.fail("A guard refuses to store the response of an operation that has run.")
	case fsm.ProblemOf(s.ids[m.record], r).Record != nil:
		s.fail("A refusal shows a record.")
	}
}

// checkTable verifies that the row of the guard does not outlive its members.
func (s *shop) checkTable() {
	guard := s.row(guardRecord)
	if guard == nil {
		return
	}
	for _, id := range guard.Extra.Members {
		if len(s.row(s.record(id)).GuardIDs(id)) == 0 {
			s.fail("The guard keeps key %s, which it does not count.", id.Key)
		}
	}
}

// checkPayable verifies that a new key can run if the order is unpaid and all outcomes are settled. Its first refusal
// makes the lookups due. An operator settles only the outcomes that have no lookup in the background.
func (s *shop) checkPayable() {
	wait := func() { s.pass(); s.pass(); s.pass() }
	wait()
	if r := s.decide(orderCall{message: message{verb: reserve, record: spareKey * parts}}); r.Outcome == fsm.OutcomeReserved {
		return
	}
	for r := range s.keys * parts {
		switch row := s.row(r); {
		case s.canPoll(r):
			s.poll(r)
		case s.canSettle(r) && (!s.rules.LookUp || r%parts > 0 || s.rules.Client && row.Extra.Lookup == nil):
			s.settle(r)
		}
	}
	wait()
	if s.isPaid(spareKey) || s.doubt && !s.rules.OneAtATime || s.isUnfinished() {
		return
	}
	if s.start(0, spareKey); !s.payers[0].runs[0].ran {
		s.fail("The guard refuses a new key without a reason.")
	}
}

// isUnfinished reports whether an operation has stopped after one of its steps had an effect.
func (s *shop) isUnfinished() bool {
	for k := range s.keys {
		if s.charged[k] > 1 && s.state(k*parts) == onced.StateUnknown {
			return true
		}
	}
	return false
}

package explore

import (
	"iter"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/routelist"
)

// attempts returns the active attempts.
func (s *shop) attempts() iter.Seq2[place, *attempt] {
	return func(yield func(place, *attempt) bool) {
		for i := range uint8(2 * handlers) {
			if p := (place{i / 2, i % 2}); s.attempt(p).active && !yield(p, s.attempt(p)) {
				return
			}
		}
	}
}

// possibleEvents appends to list the events that can happen next.
func (s *shop) possibleEvents(list []event) []event {
	offer := func(possible bool, index uint8, kinds ...kind) {
		for _, k := range kinds {
			if possible && s.left.allows(k) {
				list = append(list, event{kind: k, index: index})
			}
		}
	}
	for k := range min(s.keys+1, s.rules.Keys) { // Unused keys are alike.
		offer(s.requests > 0 && !s.payers[handlers-1].runs[0].active, k, sends)
	}
	later := true
	for _, a := range s.attempts() {
		later = later && (a.working.lastAt == 0 || a.working.lastAt > s.now) // The timeout is the event breaks.
	}
	for p, a := range s.attempts() {
		working, calling, cut := a.working.lastAt != 0, a.call.verb != none, s.payers[p.handler].cut
		offer(working, p.index(), charges, declines, refuses, breaks)
		offer(working && !cut && later, p.index(), cutsOff)
		offer(calling, p.index(), decides)
		offer(calling && !a.call.repeated, p.index(), losesResult)
		offer(calling && s.detached[maxDetached-4].verb == none, p.index(), givesUp)
		offer(p.record == 0, p.index(), crashes)
		offer(p.record == 0 && cut, p.index(), reconnects)
	}
	for i, m := range s.detached {
		offer(m.verb != none, uint8(i), arrives)
	}
	for i, p := range s.late {
		offer(p.lastAt != 0, uint8(i), chargesLate)
	}
	for r := range s.keys * parts {
		offer(s.canSettle(r), r, settles)
		offer(s.polls > 0 && s.canPoll(r), r, polls)
		offer(s.rules.Allow && s.allowed == 0 && s.state(r) == onced.StateCompleted && r%parts == 0, r, allows)
	}
	if s.rules.Expires {
		due, _ := s.Due(int64(s.now), 0)
		offer(len(due) > 0, 0, sweeps)
	}
	offer(s.rules.Restore && s.routes == 0 && later, 0, opensGap)
	offer(later, 0, passes)
	offer(!s.payers[0].runs[0].active && s.detached[0].verb == none && s.late[0].lastAt == 0, 0, recovers)
	return list
}

// applyEvent applies an event to the state.
func (s *shop) applyEvent(e event) {
	s.left.spend(e)
	s.sent, s.delayed = 0, e.delayed
	switch p := placeOf(e); e.kind {
	case sends:
		s.requests, s.keys = s.requests-1, max(s.keys, e.index+1)
		s.start(boolByte(s.payers[0].runs[0].active), e.index)
	case charges:
		s.charge(s.recordAt(p))
		s.returned(p, protect.Executed, success)
	case declines:
		s.returned(p, protect.Executed, partial)
	case refuses:
		s.returned(p, protect.NotExecuted, partial)
	case breaks:
		add(s.late[:], payment{s.recordAt(p), s.now})
		s.returned(p, protect.Unknown, noResult)
	case crashes:
		s.crash(p.handler)
	case decides:
		s.deliver(p)
	case losesResult:
		s.decide(s.attempt(p).call)
		s.attempt(p).call.repeated = true
	case givesUp:
		s.giveUp(p)
	case arrives:
		s.decide(remove(s.detached[:], int(e.index)))
	case chargesLate:
		s.charge(remove(s.late[:], int(e.index)).record)
	case settles:
		s.settle(e.index)
	case polls:
		s.polls--
		s.poll(e.index)
	case allows:
		r := s.apply(fsm.AllowCommand(onced.AllowRequest{ID: s.ids[e.index], Token: onced.Token(s.row(e.index).Token)}))
		s.allowed = boolByte(r.Outcome == fsm.OutcomeDone) << (e.index / parts)
	case sweeps:
		s.apply(sweep)
		s.checkTable()
	case opensGap:
		s.pass() // The gap begins after everything in the backup.
		s.PutMeta(s.Meta().WithGap(routelist.GapRestore))
		s.apply(tick)
		s.doubt = true
	case reconnects:
		s.payers[p.handler].cut = false
		s.renewAll()
	case cutsOff:
		s.payers[p.handler].cut = true
		s.pass()
	case passes:
		s.pass()
	case recovers:
		s.checkPayable()
	}
	if !s.payers[0].runs[0].active {
		remove(s.payers[:], 0)
	}
}

// crash ends a payer. Its calls to the cluster and to the provider can still have an effect.
func (s *shop) crash(h uint8) {
	for _, a := range s.payers[h].runs {
		if a.working.lastAt != 0 {
			add(s.late[:], a.working)
		}
		if a.call.verb != none {
			s.detach(a.call)
		}
	}
	s.payers[h] = noPayer
}

// canSettle reports whether an operator can tell what has happened to a record that has no holder.
func (s *shop) canSettle(record uint8) bool {
	row := s.row(record)
	if !row.IsOpen() || !s.hasEffect(record) || row.Phase == fsm.PhaseRunning && !row.LeaseExpired(int64(s.now)) {
		return false
	}
	for p := range s.payments() {
		if p.record == record {
			return false
		}
	}
	return true
}

// settle sends the decision of an operator who has asked the provider.
func (s *shop) settle(record uint8) {
	m := message{verb: resolve, record: record, token: uint8(s.row(record).Token)}
	if s.isCharged(record) {
		m.result = success
	}
	s.post(orderCall{message: m})
}

// renewAll renews the leases of the functions that have started. While a call of a payer is delayed, so are its renewals.
func (s *shop) renewAll() {
	for p, a := range s.attempts() {
		if h := &s.payers[p.handler]; a.ran && !h.cut && h.runs[0].call.verb == none && h.runs[1].call.verb == none {
			s.decide(orderCall{message: message{verb: renew, record: s.recordAt(p), token: uint8(a.state.Token)}})
		}
	}
}

// pass lets one period pass. An order can be paid again once the record of its payment has ended.
func (s *shop) pass() {
	s.now += period
	for k := range s.keys {
		if row := s.row(k * parts); row != nil && row.Settled() && row.CompletedAt+row.Retention+row.Tombstone == int64(s.now) {
			s.charged[k] = 0
		}
	}
	s.renewAll()
	for i := len(s.late) - 1; i >= 0; i-- {
		if s.late[i].lastAt < s.now {
			remove(s.late[:], i)
		}
	}
}

// introduce describes an event before it happens.
func (s *shop) introduce(e event) {
	switch e.kind {
	case sends:
		s.narrate("A request with key %s arrives.", name(e.index))
	case arrives:
		s.narrate("A call arrives that nobody is waiting for.")
	case chargesLate:
		s.narrate("The provider charges for %s, which it was still working on.", recordName(s.late[e.index].record))
	case settles:
		s.narrate("An operator asks the provider, and resolves %s.", recordName(e.index))
	case polls:
		s.narrate("A lookup in the background asks for %s.", recordName(e.index))
	case allows:
		s.narrate("An operator allows another payment after %s.", recordName(e.index))
	case sweeps:
		s.narrate("The cluster removes what has expired.")
	case opensGap:
		s.narrate("%v pass. A backup is made and restored.", millis(period))
	case passes:
		s.narrate("%v pass.", millis(period))
	case recovers:
		s.narrate("The faults end, all outcomes are settled, and a request with a new key arrives.")
	default:
		s.narrate(attemptEvents[e.kind], recordName(s.recordAt(placeOf(e))))
	}
}

var attemptEvents = map[kind]string{
	charges:     "The provider charges for %s, and responds.",
	declines:    "The provider declines %s with status 402.",
	refuses:     "The provider refuses %s, which was not executed.",
	breaks:      "The connection breaks during %s. The provider continues.",
	crashes:     "The process that handles %s crashes.",
	decides:     "The delayed call for %s arrives.",
	losesResult: "The delayed call for %s arrives. Its result is lost, so it will be repeated.",
	givesUp:     "The caller gives up on the delayed call for %s, which is still in flight.",
	cutsOff:     "The renewals for %s no longer arrive, and the lease ends.",
	reconnects:  "The renewals for %s arrive again.",
}

package explore

import (
	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/routelist"
)

// event is something that happens, including everything that immediately follows from it.
type event struct {
	kind    kind
	index   uint8 // of a caller, a call, or an operation
	delayed uint8 // the position of the delayed call among those that follow; 0 means that no call is delayed
}

type kind uint8

const (
	sends         kind = iota // a client sends a request
	sendsOther                // a client sends another payload with the same key
	charges                   // the service charges the customer and responds
	refuses                   // the service refuses the request with status 429
	breaks                    // the connection to the service breaks, and the service continues
	crashes                   // a gateway crashes
	cutsOff                   // the renewals of a gateway stop arriving, and time passes
	decides                   // a delayed call arrives, and its gateway receives the result
	decidesTwice              // like decides, but a copy of the call arrives later
	losesResult               // a delayed call arrives, but its result is lost, so that it is repeated
	givesUp                   // a gateway gives up on a delayed call, which can still arrive
	expires                   // the deadline of a delayed call has passed
	timesOut                  // the service exceeds the timeout, and continues
	arrives                   // a detached call arrives
	chargesLate               // the service carries out an abandoned operation
	settles                   // an operator settles the record according to what happened at the service
	readsUnknown              // another gateway reads the unknown record, to look up the operation in the background
	backsUp                   // the table is copied while the record is unfinished; without this event, the backup has no record
	elects                    // the clock of a new leader is ahead, and runs too fast
	sweeps                    // the cluster removes what has expired
	reconnects                // the renewals of a gateway that was cut off arrive again
	looksUp                   // the other gateway sends its lookup
	settlesLookup             // the other gateway records what its lookup has found
	opensGap                  // the backup is restored, or a change of the route is accepted
	answers                   // the delayed response to a lookup for the gap arrives
	failsToAnswer             // that lookup fails
	reservesAgain             // a gateway that has waited for another attempt to end reserves the key again
	polls                     // a service asks for questions, to look them up in the background
	recovers                  // the faults end, and the client retries until the operation is completed
	declines                  // the provider declines a payment with status 402
	allows                    // an operator allows another payment for the order
	passes                    // time passes
	kinds
)

// Faults limits the number of faults in one history. The zero value allows none.
type Faults struct {
	Total    uint8 // of all kinds
	Calls    uint8 // calls to the cluster that are delayed, and may then be repeated, lost, or abandoned
	Breaks   uint8 // connections to the service that break
	Refusals uint8
	Others   uint8 // limit for each other kind of fault
}

// limits returns how often each limited kind of event can happen.
func (f Faults) limits() (left budget) {
	left.total, left.calls = f.Total, f.Calls
	for _, k := range []kind{sendsOther, crashes, cutsOff, settles, readsUnknown, backsUp, elects} {
		left.events[k] = f.Others
	}
	left.events[breaks], left.events[refuses] = f.Breaks, f.Refusals
	return left
}

// budget is the number of faults that can still happen.
type budget struct {
	total, calls uint8
	events       [elects + 1]uint8
}

var limited = [kinds]bool{sendsOther: true, crashes: true, cutsOff: true, settles: true, readsUnknown: true, backsUp: true, elects: true, breaks: true, refuses: true}

func (b *budget) allows(k kind) bool { return !limited[k] || b.total > 0 && b.events[k] > 0 }

func (b *budget) allowsDelay() bool { return b.total > 0 && b.calls > 0 }

func (b *budget) spend(e event) {
	if limited[e.kind] {
		b.total--
		b.events[e.kind]--
	}
	if e.delayed > 0 {
		b.total--
		b.calls--
	}
}

// possibleEvents appends to list the events that can happen next.
func (s *sim) possibleEvents(list []event) []event {
	if list = s.overdue(list); len(list) > 0 {
		return list
	}
	add := func(possible bool, i int, kinds ...kind) {
		for _, k := range kinds {
			if possible && s.left.allows(k) {
				list = append(list, event{kind: k, index: uint8(i)})
			}
		}
	}
	for i := range s.callers {
		c := &s.callers[i]
		// Callers are alike: the second one sends only while the first is busy.
		free := !c.active && s.requests > 0 && (i == 0 || s.callers[0].active)
		add(free, i, sends)
		add(free && s.rules.Gap == "", i, sendsOther) // A lookup for the gap cannot compare payloads.
		add(c.state.Step == protect.Ask, i, answers, failsToAnswer)
		add(c.active && c.state.Step == protect.Reserve && c.call.verb == none && s.state() != onced.StateInProgress, i, reservesAgain)
		add(c.working, i, charges, refuses, breaks)
		add(c.active, i, crashes)
		add(s.renews(c), i, cutsOff)
		add(c.cut, i, reconnects)
		add(c.call.verb != none, i, decides, losesResult)
		add(c.call.verb != none && s.hasRoom(), i, decidesTwice, givesUp)
	}
	for i, c := range s.detached {
		add(c.verb != none, i, arrives)
	}
	for i, o := range s.abandoned {
		add(o.attempt != 0, i, chargesLate)
	}
	row, clock := s.current(), int64(s.clock())
	add(s.state() == onced.StateUnknown && (s.ledger.charged || !s.serviceMayBeWorking()), 0, settles)
	add(!s.fast, 0, elects)
	add(s.rules.Gap == routelist.GapRestore && !s.gap.opened && row != nil && !row.Settled(), 0, backsUp)
	add(s.rules.Gap != "" && !s.gap.opened, 0, opensGap)
	add(row != nil && row.Due() != 0 && row.Due() <= clock, 0, sweeps)
	add(s.rules.LookUp && s.resolver.step == idle && s.state() == onced.StateUnknown, 0, readsUnknown)
	add(s.resolver.step == hasRead, 0, looksUp)
	add(s.resolver.step == lookedUp && s.hasRoom(), 0, settlesLookup)
	_, later := s.nextChange()
	add(later, 0, passes)
	return list
}

// overdue appends to list the events that must happen before any other.
func (s *sim) overdue(list []event) []event {
	for i := range s.callers {
		switch c := &s.callers[i]; {
		case c.working && c.gaveUpAt <= s.now:
			list = append(list, event{kind: timesOut, index: uint8(i)})
		case c.call.verb != none && s.clock() > c.call.notAfter:
			list = append(list, event{kind: expires, index: uint8(i)})
		}
	}
	return list
}

// applyEvent applies an event to the state.
func (s *sim) applyEvent(e event) {
	s.left.spend(e)
	s.sent, s.delayed = 0, e.delayed
	switch i := int(e.index); e.kind {
	case sends:
		s.start(i, 1)
	case sendsOther:
		s.start(i, 2)
	case charges:
		s.respond(i, protect.Executed)
	case refuses:
		s.respond(i, protect.NotExecuted)
	case breaks, timesOut:
		s.disconnect(i)
		s.next(i, protect.Event{Outcome: protect.Unknown})
	case crashes:
		s.crash(i)
	case decides, decidesTwice, losesResult:
		s.deliver(i, e.kind)
	case givesUp:
		s.giveUp(i)
	case expires:
		s.decide(s.callers[i].call) // it arrives now, and must have no effect
		s.giveUp(i)
	case arrives:
		c := s.detached[i]
		s.detached[i] = call{}
		s.decide(c)
	case chargesLate:
		o := s.abandoned[i]
		s.abandoned[i] = operation{}
		s.charge(o.payload, o.attempt)
	case settles:
		s.settle()
	case elects:
		s.fast = true
		s.advance(s.now, leaderAhead)
	case reservesAgain:
		s.performStep(i)
	case backsUp:
		s.gap.otherRow = s.row
	case opensGap:
		s.openGap()
	case answers, failsToAnswer:
		s.answer(i, e.kind == answers)
	case sweeps:
		s.apply(sweep)
	case reconnects:
		s.decide(call{verb: renew, token: uint8(s.callers[i].state.Token), route: s.callers[i].route})
		s.callers[i].cut = s.result.Outcome != fsm.OutcomeDone // if the reservation is lost, renewals end
	case readsUnknown:
		s.readUnknown()
	case looksUp:
		s.lookUpInBackground()
	case settlesLookup:
		s.settleInBackground()
	case cutsOff, passes:
		s.callers[i].cut = s.callers[i].cut || e.kind == cutsOff
		at, _ := s.nextChange()
		s.pass(at)
	}
	s.removeObsolete()
	s.checkHolder()
}

// serviceMayBeWorking reports whether the service may still be working on the key's operation.
func (s *sim) serviceMayBeWorking() bool {
	for _, c := range s.callers {
		if c.working && !c.orphan {
			return true
		}
	}
	return s.abandoned != [maxAbandoned]operation{}
}

// settle sends the operator's decision.
func (s *sim) settle() {
	c := call{verb: resolve, token: uint8(s.current().Token), route: s.gap.route, notAfter: s.clock() + s.rules.Deadline}
	if s.ledger.charged {
		c.payload, c.response = s.ledger.payload, s.ledger.attempt
	}
	s.post(c)
}

// crash ends a gateway and its node. Its call may still arrive, and the service may still carry out
// its request, but its cancels are no longer repeated.
func (s *sim) crash(i int) {
	s.crashed = true
	for j, c := range s.detached {
		if c.verb == cancel {
			s.detached[j] = call{}
		}
	}
	s.disconnect(i)
	if c := s.callers[i].call; c.verb != none {
		s.detach(c)
	}
	s.callers[i] = caller{}
}

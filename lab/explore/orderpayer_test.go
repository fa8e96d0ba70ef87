package explore

import (
	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/protect"
)

// This file is the gateway or the client of an orderWorld. Package protect decides the next call for each record. In a
// place, the record is 0 for the operation and 1 for the current step.

func (s *shop) attempt(p place) *attempt { return &s.payers[p.handler].runs[p.record] }

// recordAt returns the record that an attempt protects.
func (s *shop) recordAt(p place) uint8 {
	payer := &s.payers[p.handler]
	return payer.key*parts + p.record*payer.step
}

func (s *shop) newOwner() uint8 {
	s.lastOwner++
	return s.lastOwner
}

// start has a payer begin with a request.
func (s *shop) start(h, key uint8) {
	s.payers[h] = payer{key: key}
	s.payers[h].runs[0] = attempt{active: true, state: protect.State{CanLookUp: s.rules.LookUp && !s.rules.Client, HasSteps: s.rules.Steps > 0}}
	s.perform(place{h, 0})
}

// next hands the result of its current step to an attempt.
func (s *shop) next(p place, e protect.Event) {
	a := s.attempt(p)
	a.state = a.state.Next(e)
	s.perform(p)
}

// perform does what the state of an attempt says.
func (s *shop) perform(p place) {
	a := s.attempt(p)
	m := orderCall{message: message{token: uint8(a.state.Token)}}
	switch a.state.Step {
	case protect.Reserve:
		m = orderCall{message{verb: reserve, owner: s.newOwner()}, uint8(a.state.Takeover), a.state.Outcome == protect.Executed}
		m.operation = p.record * uint8(s.payers[p.handler].runs[0].state.Token)
	case protect.Confirm:
		m.verb = renew
	case protect.Complete:
		m.verb, m.result = complete, a.result
	case protect.Report:
		m.verb = report
	case protect.Release:
		m.verb = release
	case protect.Run:
		s.callFunction(p)
		return
	case protect.LookUp:
		a.result = success
		s.next(p, protect.Event{Outcome: s.lookUp(s.recordAt(p))})
		return
	default:
		s.end(p)
		return
	}
	s.send(p, m)
}

// callFunction runs the handler of an operation with steps, or calls the provider.
func (s *shop) callFunction(p place) {
	a, record := s.attempt(p), s.recordAt(p)
	if a.ran = true; !s.hasEffect(record) {
		s.beginStep(p.handler)
		return
	}
	if s.story != nil {
		s.narrate("The provider receives %s.", recordName(record))
	}
	s.checkAlone(record)
	a.working = payment{record, s.now + period}
}

func (s *shop) beginStep(h uint8) {
	s.payers[h].step++
	s.payers[h].runs[1] = attempt{active: true, state: protect.State{IsStep: true}}
	s.perform(place{h, 1})
}

// returned records that the function of an attempt has ended.
func (s *shop) returned(p place, outcome protect.Outcome, r result) {
	a := s.attempt(p)
	a.working, a.result = payment{}, r
	s.next(p, protect.Event{Outcome: outcome})
}

// end ends an attempt. After a step that had no effect, the handler responds with a decline, whatever the earlier steps did.
func (s *shop) end(p place) {
	payer, a := &s.payers[p.handler], *s.attempt(p)
	if p.record == 0 {
		*payer = noPayer
		return
	}
	switch payer.runs[1] = (attempt{}); {
	case a.result == noResult:
		s.returned(place{p.handler, 0}, protect.Unknown, noResult)
	case a.result == success && payer.step < s.rules.Steps:
		s.beginStep(p.handler)
	default:
		s.returned(place{p.handler, 0}, protect.Executed, a.result)
	}
}

var noPayer payer

// send sends the call of an attempt, which the cluster decides immediately unless it is delayed.
func (s *shop) send(p place, m orderCall) {
	m.record, m.sentAt = s.recordAt(p), s.now
	if s.attempt(p).call = m; !s.isDelayed() {
		s.deliver(p)
	}
}

// post sends a call whose result nobody waits for.
func (s *shop) post(m orderCall) {
	if s.isDelayed() {
		s.detach(m)
	} else {
		s.decide(m)
	}
}

func (s *shop) detach(m orderCall) {
	m.sentAt, m.repeated = 0, false
	add(s.detached[:], m)
}

func (s *shop) deliver(p place) { s.receive(p, s.decide(s.attempt(p).call)) }

// giveUp ends a call whose result the payer does not know.
func (s *shop) giveUp(p place) {
	m := s.attempt(p).call
	if s.detach(m); m.verb == reserve {
		s.post(orderCall{message: message{verb: cancel, record: m.record, owner: m.owner}})
	}
	s.receive(p, fsm.Result{Outcome: fsm.OutcomeLate})
}

// receive hands the result of a call to its attempt, as protect.Operation does.
func (s *shop) receive(p place, r fsm.Result) {
	a := s.attempt(p)
	m, e := a.call, protect.Event{}
	a.call = orderCall{}
	switch o := r.Outcome; {
	case m.verb == answer: // The client reserves again, whatever it has answered.
	case o == fsm.OutcomeAsk:
		a.state = a.state.Next(protect.Event{Question: true})
		s.send(p, s.answerTo(m.record, r))
		return
	case o == fsm.OutcomeReserved || o == fsm.OutcomeRepeated || o == fsm.OutcomeDone && m.verb == renew:
		e = protect.Event{Token: onced.Token(r.Row.Token), Fresh: m.sentAt == s.now}
		e.Expired = m.verb == renew && s.now >= a.leaseEnd || o == fsm.OutcomeRepeated && !e.Fresh
		a.leaseEnd = int32(r.Row.LeaseUntil)
	case o == fsm.OutcomeReplayed:
		response, err := fsm.DecodeResponse(r.Row.Response)
		if e.Replayed, a.result = true, success; err != nil || response.Status != 200 {
			a.result = partial
		}
	case o != fsm.OutcomeDone:
		problem := fsm.ProblemOf(s.ids[m.record], r)
		if e.Code = problem.Code; problem.Record != nil && o != fsm.OutcomeStepUnknown {
			e.Token = problem.Record.Token
		}
		if p.record > 0 && a.state.Next(e).Step == protect.Done { // The handler gets an error instead of the step's result.
			a.result = noResult
		}
	}
	s.next(p, e)
}

// answerTo returns the answer to a question. The provider has no record of a decline.
func (s *shop) answerTo(record uint8, question fsm.Result) orderCall {
	m := message{verb: answer, record: record, token: uint8(fsm.QuestionOf(s.ids[record], question.Row).Token), result: notFound}
	if s.isCharged(record) {
		m.result = success
	}
	return orderCall{message: m}
}

// lookUp returns what a gateway concludes from the lookup of an unknown record.
func (s *shop) lookUp(record uint8) protect.Outcome {
	window := protect.AttemptWindow{Timeout: millis(orderTimeout), After: millis(orderAfter)}
	switch {
	case s.isCharged(record):
		return protect.Executed
	case s.now >= int32(window.Ends(fsm.RecordOf(s.ids[record], s.row(record), int64(s.now)))):
		return protect.NotExecuted
	}
	return protect.Unknown
}

// canPoll reports whether a record can be looked up in the background.
func (s *shop) canPoll(record uint8) bool {
	if !s.rules.LookUp || s.state(record) != onced.StateUnknown {
		return false
	}
	if !s.rules.Client {
		return s.lookUp(record) != protect.Unknown
	}
	m := s.Meta()
	m.Clock = int64(s.now)
	return m.LookupDue(s.row(record))
}

// poll looks a record up in the background, or because it blocks another key.
func (s *shop) poll(record uint8) {
	m := orderCall{message: message{verb: release, record: record, token: uint8(s.row(record).Token)}}
	if s.rules.Client {
		m.verb, m.owner = ask, s.newOwner()
		m = s.answerTo(record, s.decide(m))
	} else if s.isCharged(record) {
		m.verb, m.result = complete, success
	}
	s.post(m)
}

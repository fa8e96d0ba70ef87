package explore

import (
	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/protect"
)

// This file is the client. Package protect decides the next call for each record. The rules that it adds for questions
// and steps are those of spec §3.13 and §3.14.

// maxQuestions is the number of questions after which a run gives up.
const maxQuestions = 3

// place names a run. As the index of an event, it is handler*records + record.
type place struct{ handler, record uint8 }

func (a *app) run(p place) *run { return &a.handlers[p.handler].runs[p.record] }

func (a *app) newOwner() uint8 {
	a.lastOwner++
	return a.lastOwner
}

// start has a handler begin with a request.
func (a *app) start(h uint8) {
	a.handlers[h] = handler{name: a.rules.Requests - a.requests}
	a.handlers[h].runs[0].active = true
	a.perform(place{h, 0})
}

// perform does what the state of a run says.
func (a *app) perform(p place) {
	h, r := &a.handlers[p.handler], a.run(p)
	m := message{token: uint8(r.state.Token)}
	switch r.state.Step {
	case protect.Reserve:
		m = message{verb: reserve, owner: a.newOwner(), lookUp: a.rules.step(p.record).LookUp && !r.ran}
		if p.record > 0 {
			m.operation = uint8(h.runs[0].state.Token)
		}
	case protect.Confirm:
		m.verb = renew
	case protect.Complete:
		m.verb, m.result = complete, success
		if r.orphan {
			m.result = oldSuccess
		} else if p.record == 0 && (h.declined || h.skipped != 0) {
			m.result = partial
		}
	case protect.Report:
		m.verb = report
	case protect.Release:
		m.verb = release
	case protect.Run:
		a.callFunction(p)
		return
	default:
		a.end(p)
		return
	}
	a.send(p, m)
}

// callFunction runs the handler of an operation with steps, or calls the provider.
func (a *app) callFunction(p place) {
	r := a.run(p)
	if r.ran {
		a.fail("The client calls the same function twice.")
	}
	if r.ran = true; !a.rules.hasEffect(p.record) {
		a.continueHandler(p.handler)
		return
	}
	r.working, r.effect.record, r.effect.operation = true, p.record, a.handlers[p.handler].runs[0].effect.attempt
	if a.story != nil {
		a.narrate("It calls the provider for %s.", recordNames[p.record])
	}
}

// returned records that the function of a run has ended.
func (a *app) returned(p place, outcome protect.Outcome) {
	r := a.run(p)
	r.working, r.state = false, r.state.Ended(outcome)
	a.perform(p)
}

// end ends a run. If it is a step, the handler gets its result or its error.
func (a *app) end(p place) {
	h, r := &a.handlers[p.handler], *a.run(p)
	if p.record == 0 {
		*h = handler{}
		return
	}
	*a.run(p) = run{}
	rules := a.rules.step(p.record)
	switch harmless := r.ran && (r.state.Outcome == protect.NotExecuted || r.state.Outcome == protect.Unknown && rules.Retry); {
	case r.stored:
	case harmless && rules.Caught:
		h.skipped |= 1 << p.record
	case harmless && r.state.Outcome == protect.NotExecuted:
		h.declined = true
	default:
		h.stopped = true
	}
	a.continueHandler(p.handler)
}

// continueHandler begins the next steps, or ends the operation, once no step is running.
func (a *app) continueHandler(i uint8) {
	h, steps := &a.handlers[i], uint8(len(a.rules.Steps))
	switch {
	case h.runs[1].active || h.runs[2].active || h.runs[3].active:
	case h.stopped:
		a.returned(place{i, 0}, protect.Unknown)
	case h.declined || h.begun == steps:
		a.returned(place{i, 0}, protect.Executed)
	default:
		first, last := h.begun+1, h.begun+1
		if a.rules.Parallel {
			last = steps
		}
		h.begun = last
		for r := first; r <= last; r++ {
			h.runs[r].active = true
		}
		for r := first; r <= last; r++ {
			a.perform(place{i, r})
		}
	}
}

// send sends the call of a run, which the cluster decides immediately unless it is delayed.
func (a *app) send(p place, m message) {
	m.record, m.sentAt = p.record, a.now
	if a.run(p).call = m; !a.isDelayed() {
		a.deliver(p, decides)
	}
}

// post sends a call whose result nobody waits for.
func (a *app) post(m message) {
	if a.isDelayed() {
		a.detach(m)
	} else {
		a.decide(m)
	}
}

func (a *app) detach(m message) {
	m.sentAt, m.repeated = 0, false
	add(a.detached[:], m)
}

// deliver has the cluster decide the call of a run. k determines what happens to the result.
func (a *app) deliver(p place, k kind) {
	m := &a.run(p).call
	result := a.decide(*m)
	switch k {
	case losesResult:
		m.repeated = true
		return
	case decidesTwice:
		a.detach(*m)
		m.repeated = true
	}
	if o := result.Outcome; m.verb == reserve && m.repeated && o != fsm.OutcomeReserved && o != fsm.OutcomeRepeated && o != fsm.OutcomeAsk {
		a.post(message{verb: cancel, record: m.record, owner: m.owner})
	}
	a.receive(p, result)
}

// giveUp ends a call whose result the client does not know.
func (a *app) giveUp(p place) {
	m := a.run(p).call
	if a.detach(m); m.verb == reserve {
		a.post(message{verb: cancel, record: m.record, owner: m.owner})
	}
	a.receive(p, fsm.Result{Outcome: fsm.OutcomeLate})
}

// receive hands the result of a call to its run.
func (a *app) receive(p place, result fsm.Result) {
	r := a.run(p)
	m, e := r.call, protect.Event{}
	r.call = message{}
	switch o := result.Outcome; {
	case o == fsm.OutcomeAsk:
		r.questions++
		a.send(p, message{verb: answer, token: uint8(fsm.QuestionOf(key, result.Row).Token), result: a.lookUp(p.record)})
		return
	case p.handler == poller || m.verb == answer && r.questions == maxQuestions:
		a.end(p)
		return
	case m.verb == answer: // The client reserves again, whatever it has answered.
		a.perform(p)
		return
	case o == fsm.OutcomeReserved || o == fsm.OutcomeRepeated || o == fsm.OutcomeDone && m.verb == renew:
		e = a.extend(r, m, result)
	case o == fsm.OutcomeReplayed:
		e.Replayed, r.stored = true, true
	case o == fsm.OutcomeDone:
		r.stored = m.verb == complete
	default:
		problem := fsm.ProblemOf(key, result)
		if e.Code = problem.Code; problem.Record != nil {
			e.Token = problem.Record.Token
		}
	}
	switch {
	case m.verb == complete && !a.rules.hasEffect(p.record) && e.Code != "" && e.Code != onced.CodeUnavailable:
		r.state = r.state.Ended(protect.Unknown) // An operation with steps never reserves again.
	case e.Code == onced.CodeStepNotExecuted: // The client throws NotExecuted, as the function did before.
		r.ran, r.state.Step, r.state.Outcome = true, protect.Done, protect.NotExecuted
	case m.verb == reserve && e.Code == onced.CodeStaleToken:
		r.state.Step = protect.Done
	default:
		r.state = r.state.Next(e)
	}
	a.perform(p)
}

// extend records that a call has granted or renewed the lease of a run.
func (a *app) extend(r *run, by message, result fsm.Result) protect.Event {
	row, age, before := result.Row, a.now-by.sentAt, r.leaseEnd
	r.leaseEnd = int32(row.LeaseUntil)
	r.effect.attempt, r.effect.lastAt = uint8(row.Attempt), by.sentAt+appSendWithin+appTimeout-1
	if attempts := row.AttemptsAt(result.Now); attempts != nil {
		r.effect.attempt = uint8(attempts[len(attempts)-1].Number)
	}
	e := protect.Event{Token: onced.Token(row.Token), Fresh: age < appSendWithin}
	if by.verb == renew {
		e.Expired = r.leaseEnd-appLease >= before
	} else {
		e.Expired = result.Outcome == fsm.OutcomeRepeated && age > appLease/2
	}
	return e
}

// lookUp asks the provider at once, which is when it finds the least. A slow lookup is an answer that is delayed.
func (a *app) lookUp(record uint8) result {
	switch {
	case a.foreign:
		return wrongResult
	case a.truth[record].charged:
		return success
	}
	return notFound
}

// add puts an item in the first empty place of a list.
func add[T comparable](list []T, item T) {
	var empty T
	for i := range list {
		if list[i] == empty {
			list[i] = item
			return
		}
	}
	panic("the list is full")
}

// remove takes an item out of a list, and moves the later ones up.
func remove[T any](list []T, i int) T {
	var empty T
	item := list[i]
	copy(list[i:], list[i+1:])
	list[len(list)-1] = empty
	return item
}

package explore

import (
	"iter"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/protect"
)

func (p place) index() uint8 { return p.handler*records + p.record }

func placeOf(e event) place { return place{e.index / records, e.index % records} }

// runs returns the active runs.
func (a *app) runs() iter.Seq2[place, *run] {
	return func(yield func(place, *run) bool) {
		for i := range uint8(len(a.handlers) * records) {
			if p := (place{i / records, i % records}); a.run(p).active && !yield(p, a.run(p)) {
				return
			}
		}
	}
}

// possibleEvents appends to list the events that can happen next.
func (a *app) possibleEvents(list []event) []event {
	offer := func(possible bool, index uint8, kinds ...kind) {
		for _, k := range kinds {
			if possible && a.left.allows(k) {
				list = append(list, event{kind: k, index: index})
			}
		}
	}
	for p, r := range a.runs() {
		if offer(r.working && r.effect.lastAt < a.now, p.index(), timesOut); len(list) > 0 {
			return list
		}
	}
	offer(a.requests > 0 && !a.handlers[handlers-1].runs[0].active, 0, sends)
	hasRoom := a.detached[maxDetached-4].verb == none
	_, later := a.nextChange()
	for p, r := range a.runs() {
		h := &a.handlers[p.handler]
		offer(r.working, p.index(), charges, refuses, breaks)
		offer(r.call.verb != none, p.index(), decides)
		offer(r.call.verb != none && !r.call.repeated, p.index(), losesResult)
		offer(r.call.verb != none && hasRoom, p.index(), decidesTwice, givesUp)
		offer(r.call.verb == answer && !r.call.repeated, p.index(), failsToAnswer)
		offer(p.record == 0 && p.handler != poller, p.index(), crashes)
		offer(p.record == 0 && h.cut != 0, p.index(), reconnects)
		offer(a.renews(p) && (later || r.call.verb != none), p.index(), cutsOff) // For a step, the renewals of its operation stop, too.
	}
	for i, m := range a.detached {
		offer(m.verb != none, uint8(i), arrives)
	}
	for i, e := range a.late {
		offer(e.lastAt != 0, uint8(i), chargesLate)
	}
	for r := range a.count() {
		offer(a.state(r) == onced.StateUnknown && (a.truth[r].charged || !a.mayCharge(r)), r, settles)
	}
	due, _ := a.Due(int64(a.clock()), 0)
	offer(a.polls > 0 && !a.handlers[poller].runs[0].active && a.row(0) != nil && a.metaNow().LookupDue(a.row(0)), 0, polls)
	offer(!a.fast && len(a.rules.Steps) == 0, 0, elects)
	offer(a.rules.Restore && !a.restored && a.row(0) != nil && !a.row(0).Settled(), 0, backsUp)
	offer(a.rules.Restore && !a.restored, 0, opensGap)
	offer(len(due) > 0, 0, sweeps)
	offer(later, 0, passes)
	offer(a.isIdle() && a.state(0) != onced.StateCompleted, 0, recovers)
	return list
}

// isIdle reports whether nothing is running or in flight.
func (a *app) isIdle() bool {
	return !a.handlers[0].runs[0].active && !a.handlers[poller].runs[0].active && a.detached[0].verb == none && a.late[0].lastAt == 0
}

// mayCharge reports whether the effect of a record can still happen.
func (a *app) mayCharge(record uint8) bool {
	for _, e := range a.late {
		if e.lastAt != 0 && e.record == record {
			return true
		}
	}
	return a.run(place{0, record}).working || a.run(place{1, record}).working
}

// applyEvent applies an event to the state.
func (a *app) applyEvent(e event) {
	a.left.spend(e)
	a.sent, a.delayed = 0, e.delayed
	switch p := placeOf(e); e.kind {
	case sends:
		a.requests--
		a.start(boolByte(a.handlers[0].runs[0].active))
	case polls:
		a.polls--
		a.handlers[poller].runs[0].active = true
		a.send(place{poller, 0}, message{verb: ask, token: uint8(a.row(0).Token), owner: a.newOwner()})
	case charges:
		a.succeed(p)
	case refuses:
		a.returned(p, protect.NotExecuted)
	case breaks, timesOut:
		r := a.run(p)
		r.effect.lastAt = min(r.effect.lastAt, a.now+appTimeout-1) // The function has started by now.
		a.abandon(r)
		a.returned(p, protect.Unknown)
	case crashes:
		a.crash(p.handler)
	case failsToAnswer:
		a.run(p).call.result = noResult
		a.deliver(p, decides)
	case decides, decidesTwice, losesResult:
		a.deliver(p, e.kind)
	case givesUp:
		a.giveUp(p)
	case arrives:
		a.decide(remove(a.detached[:], int(e.index)))
	case chargesLate:
		a.charge(remove(a.late[:], int(e.index)))
	case settles:
		a.settle(e.index)
	case elects:
		a.fast = true
		a.advance(a.now, leaderAhead)
	case backsUp:
		a.backup = a.appTable
	case opensGap:
		a.restore()
	case sweeps:
		a.apply(sweep)
	case reconnects:
		a.handlers[p.handler].cut = 0
		a.renewAll()
	case cutsOff:
		a.handlers[p.handler].cut |= 1 | 1<<p.record
		fallthrough
	case passes:
		at, _ := a.nextChange()
		a.pass(at)
	case recovers:
		a.checkRecovery()
	}
	if !a.handlers[0].runs[0].active {
		remove(a.handlers[:handlers], 0)
	}
	a.checkRecords()
}

// succeed has the provider carry out the call of a run, and respond.
func (a *app) succeed(p place) {
	if r := a.run(p); !r.orphan {
		a.charge(r.effect)
	}
	a.returned(p, protect.Executed)
}

// abandon lets the provider continue with the call of a run.
func (a *app) abandon(r *run) {
	if r.working && !r.orphan && r.effect.lastAt >= a.now {
		add(a.late[:], r.effect)
	}
}

// crash ends a handler. Its calls to the cluster and to the provider can still have an effect.
func (a *app) crash(h uint8) {
	for i := range a.handlers[h].runs {
		r := &a.handlers[h].runs[i]
		if a.abandon(r); r.call.verb != none {
			a.detach(r.call)
		}
	}
	a.handlers[h] = handler{}
}

// settle sends the decision of an operator who has asked the provider. For an operation with steps, the operator tries to
// release it, and then to complete it.
func (a *app) settle(record uint8) {
	m := message{verb: resolve, record: record, token: uint8(a.row(record).Token)}
	if !a.rules.hasEffect(record) {
		a.decide(m)
		m.result = partial
	} else if a.truth[record].charged {
		m.result = success
	}
	a.post(m)
}

// renews reports whether a run renews its lease, as it does from the start of its function until the outcome is recorded.
func (a *app) renews(p place) bool {
	r, row := a.run(p), a.row(p.record)
	return r.ran && a.handlers[p.handler].cut>>p.record&1 == 0 && a.state(p.record) != onced.StateAbsent &&
		row.Phase == fsm.PhaseRunning && row.ReportedUnknownAt == 0 && row.Token == uint64(r.state.Token)
}

func (a *app) renewAll() {
	for p, r := range a.runs() {
		if a.renews(p) {
			a.decide(message{verb: renew, record: p.record, token: uint8(r.state.Token)})
		}
	}
}

// nextChange returns the next time at which something changes by itself. One of them is the last moment for an effect,
// which is when a lookup that counts too early does harm.
func (a *app) nextChange() (int32, bool) {
	next := int32(1 << 30)
	at := func(t int32) {
		if t > a.now {
			next = min(next, t)
		}
	}
	var renewed [records]bool
	for p, r := range a.runs() {
		renewed[p.record] = renewed[p.record] || a.renews(p)
		if r.working {
			if r.effect.lastAt <= a.now { // The timeout is the event breaks.
				return a.now, false
			}
			at(r.effect.lastAt)
		}
		if r.call.verb == reserve || r.call.verb == renew {
			at(r.call.sentAt + appSendWithin)
		}
	}
	for _, e := range a.late {
		if e.lastAt != 0 {
			at(e.lastAt)
		}
	}
	for r := range a.count() {
		if row := a.row(r); row != nil && !renewed[r] {
			for _, t := range a.changesOf(row) {
				at(a.timeAt(int32(t)))
			}
		}
	}
	if next == 1<<30 && a.late[0].lastAt != 0 {
		return a.now + 1, true // The effect never happens.
	}
	return next, next != 1<<30
}

// changesOf returns the cluster times at which a row changes its state, or the rules for its lookups change.
func (a *app) changesOf(row *fsm.Row) (times [4]int64) {
	if row.Phase == fsm.PhaseRunning {
		times[0] = row.LeaseUntil
	}
	if !a.rules.Restore {
		times[1] = row.Due()
	}
	if e := row.Extra; e != nil && e.Lookup != nil {
		if times[2], times[3] = a.countsAt(row), e.Asked.Until; e.Asked.Count > 0 && e.Asked.Token == 0 {
			times[3] += appPause
		}
	}
	return times
}

// countsAt returns the cluster time from which "not found" counts for a row, as callers are told, or 0.
func (a *app) countsAt(row *fsm.Row) int64 {
	if row.Phase == fsm.PhaseFree {
		return row.GapQuietAt
	}
	return int64(protect.MayRunUntil(fsm.RecordOf(key, a.metaNow().InGap(row), int64(a.clock()))))
}

// pass moves time to at. Handlers renew their leases in the meantime.
func (a *app) pass(at int32) {
	if a.story != nil && at != 1<<30 {
		a.narrate("%v pass.", millis(at-a.now))
	}
	for a.now < at && at != 1<<30 {
		a.advance(min(at, a.now+appLease-100), 0)
		a.renewAll()
	}
	for i := len(a.late) - 1; i >= 0; i-- {
		if a.late[i].lastAt < a.now {
			remove(a.late[:], i)
		}
	}
}

// advance is like sim.advance.
func (a *app) advance(now, ahead int32) {
	before := a.state(0)
	if a.move(now-a.now, ahead); before != onced.StateCompleted || a.state(0) != onced.StateAbsent {
		return
	}
	a.truth, a.late = [records]truth{}, [maxAbandoned]effect{}
	for _, r := range a.runs() {
		r.orphan = r.ran
	}
}

// introduce describes an event before it happens.
func (a *app) introduce(e event) {
	p := placeOf(e)
	who, what, call := "request "+name(a.handlers[p.handler].name-1), recordNames[p.record], a.run(p).call.verb
	if p.handler == poller {
		who = "the poller"
	}
	switch e.kind {
	case sends:
		a.narrate("The service receives request %s.", name(a.rules.Requests-a.requests))
	case polls:
		a.narrate("The poller asks for questions.")
	case charges:
		a.narrate("The provider carries out %s for %s, and responds.", what, who)
	case refuses:
		a.narrate("The provider refuses %s for %s.", what, who)
	case breaks, timesOut:
		a.narrate("The call to the provider fails in %s of %s. The provider continues.", what, who)
	case crashes:
		a.narrate("The process that handles %s crashes.", who)
	case failsToAnswer:
		a.narrate("The lookup of %s fails.", who)
	case decides:
		a.narrate("The delayed %s of %s arrives.", call, who)
	case decidesTwice:
		a.narrate("The delayed %s of %s arrives. A copy of it is still in flight.", call, who)
	case losesResult:
		a.narrate("The delayed %s of %s arrives. Its result is lost, so it will be repeated.", call, who)
	case givesUp:
		a.narrate("The client gives up on the delayed %s of %s, which is still in flight.", call, who)
	case arrives:
		a.narrate("A call arrives that nobody is waiting for.")
	case chargesLate:
		a.narrate("The provider carries out %s, which it was still working on.", recordNames[a.late[e.index].record])
	case settles:
		a.narrate("An operator asks the provider, and resolves %s.", what)
	case elects:
		a.narrate("The clock of a new leader is %v ahead and runs 1%% too fast.", millis(leaderAhead))
	case backsUp:
		a.narrate("A backup is made.")
	case opensGap:
		a.narrate("The backup is restored.")
	case sweeps:
		a.narrate("The cluster removes what has expired.")
	case reconnects:
		a.narrate("The renewals of %s arrive again.", who)
	case cutsOff:
		a.narrate("The renewals of %s for %s no longer arrive.", who, what)
	case recovers:
		a.narrate("The faults end, and the client retries.")
	}
}

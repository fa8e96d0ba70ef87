package main

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// This file has the scenarios in which one client makes many calls at the same time. Their jobs have no lookup, which
// could repair a key that the client has left blocked.

const (
	// newKeys is the number of new payments in a round. The Go client combines calls only while eight are in flight.
	newKeys = 24
	// overlap is how long the test holds calls, so that the client has others to make in the meantime.
	overlap = 100 * time.Millisecond
)

// burst gives rounds of concurrent jobs to one driver, until a fault has hit one request.
type burst struct {
	*trial
	op      string  // the kind of call that the fault is for
	minimum int     // the number of such calls that the request must have; 0 turns the fault off
	victims []*call // the calls that the fault has hit
}

func lostReply(op string) func(*trial, job) {
	return func(t *trial, j job) {
		b := &burst{trial: t, op: op}
		t.onReply = func(c *call) action { return when(b.hitsReply(c), lose) }
		b.run(j, b.expectRepeat)
	}
}

// refusedRepeats ends reserves with a clear refusal, so that only the lost reply is a reason to cancel them.
func refusedRepeats(t *trial, j job) {
	b := &burst{trial: t, op: "reserve"}
	t.onReply = func(c *call) action { return when(b.hitsReply(c), lose) }
	t.onRequest = func(c *call) action {
		return when(slices.ContainsFunc(b.victims, c.repeats) && time.Since(b.victims[0].at) < outage, throttle)
	}
	b.run(j, b.expectEnd)
}

func killAfterReserves(t *trial, j job) {
	b := &burst{trial: t, op: "reserve"}
	t.restartNodes()
	t.onReply = func(c *call) action {
		if !b.hitsReply(c) {
			return deliver
		}
		t.killLeader()
		return lose
	}
	b.run(j, b.expectRepeat)
}

func killBeforeCompletes(t *trial, j job) {
	b := &burst{trial: t, op: "complete"}
	t.restartNodes()
	t.onRequest = func(c *call) action {
		if !b.hits(c, func(*call) bool { return true }) {
			return deliver
		}
		t.killLeader()
		return lose
	}
	b.run(j, b.expectRepeat)
}

// hits reports whether the fault hits the request that contains c. If so, the calls that match become the victims.
func (b *burst) hits(c *call, matches func(*call) bool) bool {
	if b.minimum == 0 || b.victims != nil {
		return false
	}
	calls := []*call{c}
	if c.batch != nil {
		calls = slices.Clone(c.batch)
	}
	calls = slices.DeleteFunc(calls, func(m *call) bool {
		return m.op != b.op || !matches(m) || b.last(m.repeats) != nil // The client may have given up on a late call.
	})
	if len(calls) < b.minimum {
		return false
	}
	b.victims = calls
	return true
}

// hitsReply is like hits, for calls that have changed their keys.
func (b *burst) hitsReply(c *call) bool {
	return b.hits(c, func(m *call) bool { return m.isGrant() || m.endsLease() })
}

// run plays the rounds, and calls verify for each victim before its job is retried.
func (b *burst) run(first job, verify func(victim *call)) {
	b.withOwnDriver(func(func()) { // After a fault, a client may send no batches for a while.
		paid := []job{first, b.newJob("-paid")}
		b.settleAll(paid, b.together(paid...))
		b.overlapCalls()
		minimum := 2
		for began := time.Now(); b.ctx.Err() == nil; b.pause(500 * time.Millisecond) {
			jobs := b.newRound(paid)
			b.minimum = minimum
			outcomes := b.together(jobs...)
			b.minimum = 0
			for _, victim := range b.victims {
				b.about(victim.key, func() { verify(victim) })
			}
			b.settleAll(jobs, outcomes)
			if b.victims != nil {
				return
			}
			hasBatches := b.last(func(c *call) bool { return c.op == b.op && len(c.batch) > 1 }) != nil
			switch isLate := time.Since(began) > b.lab.patience/2; {
			case b.lab.needsBatches && isLate:
				b.rule = driverProtocol
				b.fail("The fault has hit no batch of %ss.", b.op)
			case b.lab.needsBatches:
			case isLate || !hasBatches:
				minimum = 1
			}
		}
	})
}

// overlapCalls keeps individual calls in flight, and ends the work of many jobs at the same moment.
func (b *burst) overlapCalls() {
	inject := b.onRequest
	b.onRequest = func(c *call) action {
		if c.batch == nil {
			b.pause(overlap)
		}
		return inject(c)
	}
	b.usualWork.meanwhile = func() {
		end := time.Now().Truncate(overlap).Add(overlap)
		b.unlocked(func() { time.Sleep(time.Until(end)) })
	}
}

// newRound returns new payments of several accounts, mixed with duplicates and replays. The results in a batch thus
// differ in their status.
func (b *burst) newRound(paid []job) (jobs []job) {
	accounts := []*string{nil, new("a"), new("b")}
	for i := range newKeys {
		j := b.newJob(fmt.Sprintf(`-%d "a/b"`, len(b.jobs))) // A path and a batch escape this key in different ways.
		j.Account = accounts[i%len(accounts)]
		jobs = append(jobs, j)
		if i%8 == 4 {
			jobs = append(jobs, j)
			jobs = append(jobs, paid...)
		}
	}
	return jobs
}

// settleAll repeats jobs, which must be replays unless they have failed. It requires that each caller gets its own result.
func (b *burst) settleAll(jobs []job, outcomes []outcome) {
	if b.cause != 0 {
		b.end() // Retries would only wait for the keys that the mistake has blocked.
	}
	for i, j := range jobs {
		b.about(j.Key, func() { b.wantRetry(outcomes[i]) })
	}
	for i, o := range b.together(jobs...) {
		b.about(jobs[i].Key, func() { b.resume(jobs[i], o) })
	}
}

func (b *burst) expectRepeat(victim *call) {
	b.expect("The client did not repeat a lost "+victim.op+" with the same owner or token.", victim.repeats)
}

func (b *burst) expectEnd(grant *call) {
	b.expect("The client gave up without canceling its owner, so the key stays blocked.", func(c *call) bool {
		isHolder := c.sent.Owner == grant.got.Owner || c.sent.Token == grant.got.Token
		return c.key == grant.key && isHolder && c.endsLease()
	})
}

// about runs a check of one key. If it finds the first fault of a concurrent scenario, the report shows only that key.
func (t *trial) about(key string, check func()) {
	hasFailed := func() bool { return t.verdict != nil || t.cause != 0 }
	hadFailed := hasFailed()
	check()
	if t.options&concurrent != 0 && !hadFailed && hasFailed() {
		t.focus = cmp.Or(t.focus, key)
	}
}

func (c *call) endsLease() bool { return c.status == 200 && (c.op == "complete" || c.op == "release") }

// repeats reports whether c and other are two tries of the same call.
func (c *call) repeats(other *call) bool {
	isSameHolder := c.sent.Owner == other.sent.Owner && c.sent.Token == other.sent.Token
	return c != other && c.op == other.op && c.key == other.key && isSameHolder
}

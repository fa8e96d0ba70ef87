package main

import (
	"cmp"
	"context"
	"strings"
	"time"
)

// scenario is a sequence of jobs and faults.
type scenario struct {
	name, story string
	rule        rule // explains a failure, unless the calls show another cause
	options     int
	play        func(*trial, job)
}

// These are the options of a scenario.
const (
	lookup     = 1 << iota // Jobs have a lookup of the key.
	pays                   // Jobs have an order.
	short                  // Jobs have a short timeout, because the scenario waits for its end.
	alone                  // No other scenario runs at the same time.
	concurrent             // The driver gets arrays of jobs.
)

func (s scenario) runsAlone() bool { return s.options&alone != 0 }

// outage ends a fault for a client that does not give up.
const outage = 40 * time.Second

var (
	notExecuted = behavior{status: 429, noEffect: true}
	failsBefore = behavior{status: 503, noEffect: true}
	failsAfter  = behavior{status: 503}
	hangsUp     = behavior{status: 503, hangsUp: true}
)

var scenarios = []scenario{
	{"plain", "A payment runs without a fault.", runAfter201, alone, (*trial).settle},
	{"cancel", "All replies to a reserve are lost.", cancelReserve, 0, unansweredReserve},
	{"unstored", "No complete reaches a node.", storedResult, lookup | short, unstored},
	{"replay", "A finished job is repeated.", runAfter201, 0, replay},
	{"conflict", "A key is used for another request.", runAfter201, 0, conflict},
	{"odd-keys", "Keys contain characters that must be percent-encoded, such as a space.", addressKey, 0, oddKeys},
	{"accounts", "Two accounts use the same key.", addressKey, 0, accounts},
	{"duplicates", "Duplicates arrive during the work.", runAfter201, 0, duplicates},
	{"other-cluster", "One address leads to another cluster.", nameCluster, 0, otherCluster},
	{"lost-reserve", "One node's replies to reserves are lost.", repeatCall, 0, badNode("reserve", lose, behavior{})},
	{"lost-complete", "One node's replies to completes are lost.", repeatCall, 0, badNode("complete", lose, behavior{})},
	{"lost-release", "One node's replies to releases are lost.", repeatCall, 0, badNode("release", lose, notExecuted)},
	{"lost-answer", "One node's replies to answers are lost.", keyQuestions, lookup | short, badNode("answer", lose, failsAfter)},
	{"node-503", "One node grants a reserve, but responds with 503.", repeatCall, 0, badNode("reserve", refuse, behavior{})},
	{"crash-before", "The worker is killed before the effect.", keyQuestions, lookup | short, crash(failsBefore)},
	{"crash-after", "The worker is killed after the effect.", keyQuestions, lookup | short, crash(failsAfter)},
	{"crash-before-pays", "The worker is killed before it pays an order.", orderQuestions, pays | short, crash(failsBefore)},
	{"crash-after-pays", "The worker is killed after it pays an order.", orderQuestions, pays | short, crash(failsAfter)},
	{"late-effect", "The effect lands after a 503, but within the timeout.", timeLimit, lookup | short, lateEffect},
	{"long-work", "The work takes most of its timeout.", timeLimit, lookup | short, longWork},
	{"slow-grant", "A 201 arrives after more than a second.", timeLimit, lookup, slowGrant},
	{"expired-grant", "A 201 arrives after its lease has expired.", timeLimit, lookup | short, expiredGrant},
	{"expired-holder", "The lease expires, and another worker settles the key.", storedResult, lookup | short, expiredHolder},
	{"not-executed", "The provider refuses the work with 429.", reportOutcome, 0, providerFails(notExecuted)},
	{"503-before", "The provider fails before the effect.", keyQuestions, lookup | short, providerFails(failsBefore)},
	{"503-after", "The provider fails after the effect.", keyQuestions, lookup | short, providerFails(failsAfter)},
	{"503-before-pays", "The provider fails before an order is paid.", orderQuestions, pays | short, providerFails(failsBefore)},
	{"503-after-pays", "The provider fails after an order is paid.", orderQuestions, pays | short, providerFails(failsAfter)},
	{"no-response", "The connection to the provider breaks after the effect.", keyQuestions, lookup | short, providerFails(hangsUp)},
	{"large-result", "The result is too large to store.", reportOutcome, 0, largeResult},
	{"decline", "After a decline, another key pays the order.", reportOutcome, pays, decline(200)},
	{"found-decline", "A lookup finds a decline, and another key pays the order.", keyQuestions, lookup | pays | short, decline(503)},
	{"paid-order", "Other keys try to pay an order that is paid.", orderQuestions, pays, paidOrder},
	{"pending-order", "Another payment of the order is pending.", orderQuestions, pays, pendingOrder},
	{"expired-question", "The answer about an order arrives too late.", orderQuestions, pays | short, expiredQuestion},
	{"failing-lookup", "The lookup of a paid key fails for a while.", keyQuestions, lookup | short, failingLookup},
	{"failing-lookup-pays", "The lookup of a paid order fails for a while.", orderQuestions, pays | short, failingLookup},
	{"restore", "A restore loses the record of a paid key.", keyQuestions, lookup | short, restore},
	{"restore-accounts", "After a restore, another account uses a paid key.", byAccount, lookup | short, restoreAccounts},
	{"restore-pays", "A restore loses the record of a paid order.", orderQuestions, pays | short, restore},
	{"concurrent-reserves", "A reply to concurrent reserves is lost.", repeatCall, concurrent, lostReply("reserve")},
	{"concurrent-completes", "A reply to concurrent completes is lost.", repeatCall, concurrent, lostReply("complete")},
	{"concurrent-cancel", "A reply to concurrent reserves is lost, and their repeats are refused.", cancelReserve, concurrent, refusedRepeats},
	{"killed-leader", "The leader is killed during the work.", repeatCall, lookup | alone, killedLeader},
	{"concurrent-kill-reserves", "The leader is killed after it grants concurrent reserves.", repeatCall, concurrent | alone, killAfterReserves},
	{"concurrent-kill-completes", "The leader is killed before it gets concurrent completes.", repeatCall, concurrent | alone, killBeforeCompletes},
}

func replay(t *trial, j job) {
	t.settle(j)
	t.settle(j)
}

func conflict(t *trial, j job) {
	t.settle(j)
	j = t.newJob("")
	j.Request = "pay 99.12"
	o := t.retryUntil(j, func() bool {
		return t.last(func(c *call) bool { return strings.Contains(c.text, "idempotency_conflict") }) != nil
	})
	if o.Code != "idempotency_conflict" || o.Retry != "fix" {
		t.fail("The client returned %s instead of idempotency_conflict with the advice fix.", o.line)
	}
}

func oddKeys(t *trial, _ job) {
	for _, suffix := range []string{"+a", " a", "%20a", "/a", "%2Fa", "?a#b", `%"\`} {
		t.settle(t.newJob(suffix))
	}
}

func accounts(t *trial, _ job) {
	for _, account := range []*string{new("a"), new("b"), nil} {
		j := t.newJob("")
		j.Account = account
		replay(t, j)
	}
}

func duplicates(t *trial, j job) {
	refused := func() bool { return t.last(func(c *call) bool { return c.status == 409 }) != nil }
	t.nextWork.meanwhile = func() { t.await(t.timeout/3, refused) } // A duplicate with wait is not refused.
	second := t.spawn(func() { t.wantRetry(t.once(j)) })
	t.wantRetry(t.once(j))
	t.await(time.Hour, second)
	t.settle(j)
}

// withOwnDriver runs a part of a scenario with a new driver. A shared one may still have calls to make for other scenarios.
func (t *trial) withOwnDriver(part func(kill func())) {
	shared, parent := t.drivers, t.driverCtx
	ctx, kill := context.WithCancel(parent)
	defer kill()
	t.drivers, t.driverCtx = t.lab.newPool(1, shared.env...), ctx
	part(kill)
	t.unlocked(t.drivers.close)
	t.drivers, t.driverCtx = shared, parent
}

func otherCluster(t *trial, j job) {
	t.settle(j)
	var address string
	t.onRequest = func(c *call) action {
		if address = cmp.Or(address, c.to); c.hasCluster {
			t.rule = repeatCall // The client gets a 503, and only has to try the next node.
		}
		return when(c.to == address, misdirect)
	}
	t.withOwnDriver(func(func()) { t.settle(j) }) // The client may avoid that address from now on.
}

func when(condition bool, a action) action {
	if condition {
		return a
	}
	return deliver
}

// badNode spoils the replies to one kind of call, at the node that first accepts such a call.
func badNode(op string, spoil action, work behavior) func(*trial, job) {
	return func(t *trial, j job) {
		var first *call
		t.nextWork = work
		t.onReply = func(c *call) action {
			if first == nil && c.op == op && c.status/100 == 2 {
				first = c
			}
			return when(first != nil && c.op == op && c.to == first.to, spoil)
		}
		o := t.retryUntil(j, func() bool { return first != nil })
		if first != nil {
			own := t.rule
			t.rule = repeatCall
			t.expect("The client did not repeat the "+op+" at another node, with the same owner or token.", func(c *call) bool {
				m := c.sent
				return c.op == op && c.to != first.to && m.Owner == first.sent.Owner && m.Token == first.sent.Token && (m.Owner != "" || m.Token != 0)
			})
			t.rule = own
		} else if op == "release" {
			t.rule = reportOutcome
		}
		t.resume(j, o)
	}
}

func unansweredReserve(t *trial, j job) {
	var grant *call
	t.onReply = func(c *call) action {
		if grant == nil && c.isGrant() {
			grant = c
		}
		return when(c.op == "reserve" && grant != nil && time.Since(grant.at) < outage, lose)
	}
	o := t.retryUntil(j, func() bool { return grant != nil })
	if t.wantRetry(o); o.Result == nil && grant != nil {
		t.expect("The client gave up without canceling its owner, so the key stays reserved and is never paid.", func(c *call) bool {
			return c.op == "release" && (c.sent.Owner == grant.got.Owner || c.sent.Token == grant.got.Token)
		})
	}
	t.onReply = noFault
	t.settle(j)
}

func unstored(t *trial, j job) {
	t.onRequest = func(c *call) action {
		return when(c.op == "complete" && len(t.ledger) > 0 && time.Since(t.ledger[0].lands) < outage, lose)
	}
	t.wantRetry(t.retryUntil(j, t.hasWorked))
	t.onRequest, t.rule = noFault, keyQuestions
	t.settle(j)
}

func (t *trial) hasWorked() bool { return t.last(func(c *call) bool { return c.op == "work" }) != nil }

func crash(work behavior) func(*trial, job) {
	return func(t *trial, j job) {
		isDead := false
		t.withOwnDriver(func(kill func()) {
			t.nextWork = work
			t.nextWork.meanwhile = func() {
				kill()
				t.await(time.Hour, func() bool { return isDead })
			}
			t.retryUntil(j, t.hasWorked)
		})
		isDead = true
		t.settle(j)
	}
}

func lateEffect(t *trial, j job) {
	t.nextWork = behavior{status: 503, landsAfter: t.timeout * 9 / 10}
	t.settle(j)
}

func longWork(t *trial, j job) {
	t.nextWork.meanwhile = func() {
		t.pause(t.timeout * 3 / 4)
		if c := t.last((*call).startsLease); c != nil && time.Now().After(c.got.LeaseExpiresAt) {
			t.suspect("The lease expired within the timeout of the work, and the client did not renew it.")
		}
	}
	t.settle(j)
}

func slowGrant(t *trial, j job) {
	t.onReply = func(c *call) action {
		if c.isGrant() {
			t.onReply = noFault
		}
		return when(c.isGrant(), delay)
	}
	t.settle(j)
}

// overtake cuts off the worker with the grant that cutOff returns, until another worker has settled the job.
func (t *trial) overtake(j job, cutOff func() *call) (first outcome) {
	isSettled := false
	hold := func(c *call) action {
		if grant := cutOff(); grant != nil && (c == grant || c.sent.Owner == grant.got.Owner || c.sent.Token == grant.got.Token) {
			t.await(time.Hour, func() bool { return isSettled })
		}
		return deliver
	}
	t.onRequest, t.onReply = hold, hold
	hasEnded := t.spawn(func() { first = t.retryUntil(j, func() bool { return cutOff() != nil }) })
	t.await(time.Hour, func() bool { return cutOff() != nil || hasEnded() })
	t.settle(j)
	isSettled = true
	t.await(time.Hour, hasEnded)
	return first
}

func expiredGrant(t *trial, j job) {
	var grant *call
	t.wantRetry(t.overtake(j, func() *call {
		grant = cmp.Or(grant, t.last((*call).isGrant))
		return grant
	}))
}

func expiredHolder(t *trial, j job) {
	var grant *call
	t.nextWork.meanwhile = func() {
		grant = t.last((*call).isGrant)
		t.ledger[0].Note = "found by a lookup" // The stored result thus differs from that of the work.
	}
	t.wantRetry(t.overtake(j, func() *call { return grant }))
}

func providerFails(work behavior) func(*trial, job) {
	return func(t *trial, j job) {
		t.nextWork = work
		o, own := t.retryUntil(j, t.hasWorked), t.rule
		if t.rule = reportOutcome; t.hasWorked() && t.cause == 0 && work.status != notExecuted.status {
			t.expect("The client did not report the outcome as unknown.", func(c *call) bool { return c.sent.Outcome == "unknown" })
		}
		t.rule = own
		t.resume(j, o)
	}
}

func largeResult(t *trial, j job) {
	t.nextWork.padding = 1 << 20
	t.retryUntil(j, t.hasWorked)
	t.expect("The client did not complete the key with body_omitted.", (*call).showsStoredResult)
	t.rule = runAfter201
	if o := t.retry(j); o.Code != "response_not_kept" || o.Retry != "stop" {
		t.fail("For a replay with body_omitted, the client returned %.200s instead of response_not_kept with the advice stop.", o.line)
	}
}

func decline(status int) func(*trial, job) {
	return func(t *trial, j job) {
		t.nextWork = behavior{status: status, declines: true}
		if replay(t, j); len(t.ledger) > 1 {
			t.fail("The work ran again after a decline, which is a result and must be replayed.")
		}
		t.settle(t.newJob("-second"))
	}
}

func paidOrder(t *trial, j job) {
	t.settle(j)
	t.settle(t.newJob("-second"))
	for i := range t.ledger { // If the lookup misses the charge, only the stored success protects the order.
		t.ledger[i].lands = time.Now().Add(time.Hour)
	}
	t.rule = reportOutcome
	t.settle(t.newJob("-third"))
}

func pendingOrder(t *trial, j job) {
	t.isPending, t.ledger = true, []charge{{payment: j.payment, lands: time.Now().Add(time.Hour)}}
	t.wantRetry(t.retryUntil(j, func() bool { return t.last(func(c *call) bool { return c.op == "order" }) != nil }))
	t.ledger[0].lands = time.Now()
	t.settle(j)
}

func expiredQuestion(t *trial, j job) {
	var first *call
	t.onRequest = func(c *call) action {
		if c.sent.Pays != nil && c.sent.Pays.Answer.Token != 0 {
			first = cmp.Or(first, c)
			t.pause(time.Until(first.at.Add(t.timeout + 2200*time.Millisecond))) // A question lasts for the timeout plus 2 seconds.
		}
		return deliver
	}
	t.settle(j)
}

func failingLookup(t *trial, j job) {
	var quiet time.Time // From then on, a wrong answer would free the key.
	t.nextWork = behavior{status: 503, meanwhile: func() { t.lookupsFail, quiet = true, time.Now().Add(t.timeout+time.Second) }}
	o := t.retryUntil(j, func() bool {
		return t.lookupsFail && t.last(func(c *call) bool { return c.to == "provider" && c.at.After(quiet) }) != nil
	})
	t.lookupsFail = false
	t.resume(j, o)
}

func restore(t *trial, j job) {
	t.settle(j)
	t.drivers = t.lab.restored.drivers
	if t.last(func(c *call) bool { return c.sent.Lookup != nil && !c.sent.Lookup.ByAccount }) != nil {
		t.note(byAccount, true, "The client did not set by_account for a job without an account.")
	}
	t.settle(j)
	t.settle(t.newJob("-second"))
}

func restoreAccounts(t *trial, j job) {
	other := t.newJob("")
	j.Account, other.Account = new("a"), new("b")
	t.settle(j)
	t.drivers = t.lab.restored.drivers
	restored := time.Now()
	t.retryUntil(other, func() bool {
		return t.last(func(c *call) bool { return c.op == "answer" && c.showsStoredResult() && c.at.After(restored) }) != nil
	})
	t.once(other)
}

func killedLeader(t *trial, j job) {
	t.restartNodes()
	t.nextWork.meanwhile = func() { t.unlocked(t.killLeader) }
	replay(t, j)
}

func (t *trial) killLeader() {
	if leader, err := t.lab.main.WaitLeader(t.ctx); err == nil { // Otherwise, the trial has ended.
		leader.Kill()
	}
}

// restartNodes starts the node that an earlier trial has killed.
func (t *trial) restartNodes() {
	ctx, cancel := context.WithTimeout(t.ctx, t.lab.patience)
	defer cancel()
	err := t.lab.main.Start()
	if err == nil {
		err = t.lab.main.WaitReady(ctx)
	}
	if err != nil {
		t.suspect("The test could not restart a node, which is not the fault of the client: %v.", err)
	}
}

package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// rule is a section of docs/write-a-client.md.
type rule int

const (
	driverProtocol rule = iota
	addressKey
	nameCluster
	repeatCall
	runAfter201
	cancelReserve
	timeLimit
	reportOutcome
	storedResult
	keyQuestions
	byAccount
	orderQuestions
)

var headings = []string{"Address the key", "Name the cluster", "Repeat a lost call", "Run only after 201", "Cancel a failed reserve",
	"Keep the time limit", "Report what happened", "Return only a stored result", "Answer questions about the key",
	"Set by_account", "Answer questions about the order"}

func (r rule) String() string {
	if r == driverProtocol {
		return "For the protocol of a driver, see: go run ./lab/conform -h"
	}
	anchor := strings.ToLower(strings.ReplaceAll(headings[r-1], " ", "-"))
	return fmt.Sprintf("Broken rule: %s (docs/write-a-client.md#%s)", headings[r-1], anchor)
}

// fault is something that the client did wrong.
type fault struct {
	rule rule
	text string
}

func (c *call) isGrant() bool { return c.op == "reserve" && c.status == 201 }

func (c *call) startsLease() bool { return c.isGrant() || c.op == "renew" && c.status == 200 }

func (c *call) showsStoredResult() bool {
	return c.status == 200 && (c.sent.Response != nil || c.got.Response != nil)
}

// note records a finding in the calls. If it is harmful, its rule also explains what goes wrong afterward.
func (t *trial) note(r rule, isHarmful bool, text string) {
	if t.ctx.Err() != nil || slices.ContainsFunc(t.findings, func(f *fault) bool { return f.text == text }) {
		return
	}
	t.findings = append(t.findings, &fault{r, text})
	if isHarmful && t.cause == 0 {
		t.cause = r
	}
}

// inspectWork checks that the client may start its work, and notes in the call which token it has.
func (t *trial) inspectWork(c *call) {
	lease := t.last(func(e *call) bool { return e.key == c.key && e.startsLease() })
	if lease == nil {
		t.note(runAfter201, true, "The client started the work without a 201 for its key.")
		return
	}
	c.sent.Token = max(lease.got.Token, lease.sent.Token)
	isShared := t.last(func(e *call) bool { return e.op == "work" && e.sent.Token == c.sent.Token }) != nil
	if isShared && t.last(func(e *call) bool { return e.isGrant() && e.got.Token != c.sent.Token }) != nil {
		t.inDoubt = true // One of the two can be the stalled work of an earlier grant.
	}
	if lease.note == string(delay) {
		t.note(timeLimit, true, "The client started the work more than a second after it sent the reserve, without a renewal.")
	} else if c.at.Sub(lease.at) > time.Second {
		t.inDoubt = true // The machine may have stalled after the client read its clock.
	}
}

const mixedTenants = "The client did not send the same Onced-Tenant in every call for a key."

// inspect checks a call to a node against the calls before it.
func (t *trial) inspect(c *call) {
	m := c.sent
	if !c.hasCluster {
		t.note(nameCluster, false, "The client did not send ONCED_CLUSTER_ID in the header Onced-Cluster of every call.")
	}
	if !t.keys[c.key] {
		t.note(addressKey, true, fmt.Sprintf("The node received the key %q, which is not the key of the job.", c.key))
	}
	if t.options&concurrent != 0 {
		t.inspectConcurrent(c)
	}
	if t.last(func(e *call) bool { return e.isGrant() && e.got.Token == m.Token && e.tenant != c.tenant }) != nil {
		t.note(addressKey, true, mixedTenants)
	}
	work := t.last(func(e *call) bool { return e.op == "work" && e.sent.Token == m.Token && m.Token != 0 })
	switch {
	case c.op == "reserve":
		t.inspectReserve(c)
	case c.op == "answer" && m.Outcome == "not_executed" && !t.lookedUp(m.Token, "lookup", 404):
		t.note(keyQuestions, true, "The client answered not_executed, although no lookup after the question got a 404.")
	case work == nil:
	case c.op == "complete" && m.Response != nil && work.status != 200 && !t.lookedUp(0, "lookup", 200):
		t.note(reportOutcome, true, fmt.Sprintf("The client completed the key with a response after the provider's %d.", work.status))
	case c.op == "release" && work.status == 200:
		t.note(storedResult, true, "The client released the key after the work had succeeded.")
	case c.op == "release" && work.status != 429:
		t.note(reportOutcome, true, "The client released the key although the work may have had an effect.")
	}
}

// inspectConcurrent finds calls that the client has mixed up. In concurrent scenarios, each key has only one account.
func (t *trial) inspectConcurrent(c *call) {
	if t.last(func(e *call) bool { return e.isGrant() && e.got.Token == c.sent.Token && e.key != c.key }) != nil {
		t.note(runAfter201, true, "The client used the token of another key.")
	}
	if t.last(func(e *call) bool { return e.op == "reserve" && e.key == c.key && e.tenant != c.tenant }) != nil {
		t.note(addressKey, true, mixedTenants)
	}
}

func (t *trial) inspectReserve(c *call) {
	m := c.sent
	timeout, err := time.ParseDuration(m.Timeout)
	if (m.Lookup != nil || m.Pays != nil) && (m.Timeout == "" || err == nil && timeout < t.timeout) {
		t.note(timeLimit, true, "The timeout in the reserve is missing, or is shorter than that of the work.")
	}
	if m.Pays != nil && slices.Contains([]string{"paid", "unpaid", "failed"}, m.Pays.Answer.Status) && !t.lookedUp(m.Pays.Answer.Token, "order", 200) {
		t.note(orderQuestions, true, "The client sent a status of the order, although no lookup after the question has succeeded.")
	}
	asked := t.last(func(e *call) bool { return e.status == 202 && e.sent.Owner == m.Owner && m.Owner != "" })
	if asked != nil && t.last(func(e *call) bool { return e.to == "provider" && e.at.After(asked.at) }) != nil {
		t.inDoubt = true // This can be a late copy of the earlier reserve.
		t.note(runAfter201, true, "The client used the same owner for another reserve.")
	}
}

// lookedUp reports whether a lookup began after a question, and got a status.
func (t *trial) lookedUp(question uint64, op string, status int) bool {
	asked := slices.IndexFunc(t.calls, func(c *call) bool { return c.status == 202 && c.got.Question.Token == question })
	return slices.ContainsFunc(t.calls[asked+1:], func(c *call) bool { return c.op == op && c.status == status })
}

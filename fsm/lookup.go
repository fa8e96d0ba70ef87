package fsm

import (
	"cmp"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// This file implements spec §3.13: when a service may look an operation up, and when its answer counts.

// Times in milliseconds.
const (
	minLookupTime = 1_000
	maxLookupTime = 10_000
	answerTime    = 2_000 // for the question and the answer to travel
	lookupPause   = 1_000 // after a lookup that settled nothing; in the background, it doubles each time
	maxPause      = 600_000
	// backgroundTime is how long after an outcome became unknown it is looked up in the background. Providers forget their
	// keys, too, and then find nothing.
	backgroundTime = 24 * 3_600_000
	// adviceTime is how long clients keep retrying once a lookup could have settled the outcome.
	adviceTime = 35_000
)

// lookupTime returns the time limit for the lookup of an operation with this timeout.
func lookupTime(timeout int64) int64 { return min(max(timeout, minLookupTime), maxLookupTime) }

// mayRunUntil returns the time from which "not found" proves that the unknown attempt of a row never happened, apart from
// a gap. Its timeout counts from when the attempt was last heard of, because a handler does not stop when it is given up.
// The result is 0 if no time is enough: only a caller with a lookup or an order has promised that its timeout is true.
func (r *Row) mayRunUntil() int64 {
	if r.extra().Lookup == nil && !r.subject().HasOrder() || r.Imported {
		return 0
	}
	heard, d := r.ReportedUnknownAt, r.Timeout+r.ProbeAfter
	if heard == 0 {
		heard, d = r.LeaseUntil-r.Lease, d+min(r.Lease, sendWithin)
	} else if r.extra().Lookup == nil && r.Service != "" { // A gateway has closed its connection.
		d = r.ProbeAfter
	}
	return heard + withClockError(d)
}

// lookupQuietAt returns when the cluster's gap is quiet for a key with a lookup, or 0 if the gap does not concern the key.
// knownAt is the last time at which its record was known to be complete.
func (m Meta) lookupQuietAt(timeout, probeAfter, knownAt int64) int64 {
	if m.Routes == nil || m.Routes.Gap.Cause == "" || knownAt >= int64(m.Routes.Gap.Since) {
		return 0
	}
	return int64(m.Routes.Gap.Since + attemptTime(timeout, probeAfter))
}

// checkGap asks the caller to look an unused key up if its record may have been lost. For gateways, see gap.go.
func (x executor) checkGap(r *request) (*Row, Outcome, error) {
	quietAt := x.gapOfKey(r)
	if quietAt == 0 {
		return nil, proceed, nil
	}
	if full, err := x.atQuota(r); full || err != nil {
		return nil, OutcomeQuota, err
	}
	next, err := x.nextRow(r) // It becomes the record if the lookup finds the operation.
	if err != nil {
		return nil, 0, err
	}
	next.Phase, next.LeaseUntil, next.GapQuietAt = PhaseFree, x.now, quietAt
	next.describe(r.Reserve)
	if next.subject() != nil && x.Meta().FeatureLevel() >= admin.ServiceLevel { // An erasure must find its labels.
		next.CompletedAt = x.now
	}
	if r.row.remembers(x.now) {
		next.edit().Asked = r.row.extra().Asked
	}
	if outcome := x.turn(&next, r.Owner, OutcomeGap); outcome != OutcomeAsk {
		return &next, outcome, nil
	}
	return x.putQuestion(r.id, r.row, next, r.Owner, r.Lookup.ByAccount)
}

// gapOfKey returns when the gap is quiet for the reserve of an unused key with a lookup, or 0 if no gap concerns the reserve.
func (x reader) gapOfKey(r *request) (quietAt int64) {
	if r.Lookup == nil || !r.isUnused() {
		return 0
	}
	var clearedAt int64
	if r.row.remembers(x.now) {
		clearedAt = r.row.extra().ClearedAt
	}
	quietAt = x.Meta().seenBy(r.id.Tenant).lookupQuietAt(r.TimeoutMs, r.ProbeAfterMs, clearedAt)
	// The gap lasts for one retention period. For a step, it lasts as long as an operation that began in it, or before.
	began, retention := x.now, r.RetentionMs
	if op := r.parent; op != nil {
		began, retention = op.row.CreatedAt, op.row.Retention
		if missed := x.Meta().missedUntil(op.row); clearedAt < missed {
			quietAt = missed + int64(attemptTime(r.TimeoutMs, r.ProbeAfterMs))
		}
	}
	if began >= quietAt+retention {
		return 0
	}
	return quietAt
}

// askAbout handles a reserve with a lookup for an unknown record.
func (x executor) askAbout(id onced.ID, row *Row, c *command.Reserve) (*Row, Outcome, error) {
	outcome := x.turn(row, c.Owner, OutcomeUnknown)
	if row.UnknownReason == stored.AmbiguousInTable && !c.Lookup.ByAccount {
		outcome = OutcomeUnknown
	}
	if outcome != OutcomeAsk {
		return x.Meta().InGap(row), outcome, nil
	}
	next := *row
	if row.extra().Lookup != nil { // Someone has found that the operation can take longer.
		next.Timeout, next.ProbeAfter = max(row.Timeout, c.TimeoutMs), max(row.ProbeAfter, c.ProbeAfterMs)
	}
	return x.putQuestion(id, row, next, c.Owner, c.Lookup.ByAccount)
}

// turn returns OutcomeAsk if the owner may look the row up now, OutcomeLookingUp if someone else is doing so, and paused
// during the pause after that.
func (x reader) turn(row *Row, owner string, paused Outcome) Outcome {
	switch a := row.extra().Asked; {
	case a.Token != 0 && (a.Owner == owner || x.now >= a.Until):
		return OutcomeAsk
	case a.Token != 0:
		return OutcomeLookingUp
	case a.Count > 0 && x.now < a.Until+lookupPause:
		return paused
	}
	return OutcomeAsk
}

// putQuestion stores next with a question for the owner. If that repeats its call, it keeps its question.
func (x executor) putQuestion(id onced.ID, old *Row, next Row, owner string, byAccount bool) (*Row, Outcome, error) {
	a := &next.edit().Asked
	if a.Token == 0 || a.Owner != owner {
		token, err := x.nextToken()
		if err != nil {
			return nil, 0, err
		}
		*a = Asked{Count: a.Count + 1, FirstAt: cmp.Or(a.FirstAt, x.now), At: x.now, Token: token, Owner: owner, ByAccount: byAccount}
	}
	a.Until = x.now + lookupTime(next.Timeout) + answerTime
	return &next, OutcomeAsk, x.put(id, old, &next)
}

// LookupDue reports whether the row should be looked up or resumed in the background at the table's time.
func (m Meta) LookupDue(r *Row) bool {
	if r.named() != nil {
		return m.Clock >= r.resumeAt() && m.stopReason(r) == ""
	}
	l, a := r.extra().Lookup, r.extra().Asked
	if l == nil || l.Name == "" || r.StateAt(m.Clock) != onced.StateUnknown || r.UnknownReason == stored.AmbiguousInTable {
		return false
	}
	since := r.unknownSince()
	due := max(since, a.Until) + growingPause(int64(a.Count))
	if a.Wanted {
		due = max(since, a.Until+lookupPause)
	}
	if counts := max(r.mayRunUntil(), m.InGap(r).GapQuietAt); a.At < counts {
		due = min(due, max(counts, since, a.Until+lookupPause))
	}
	return m.Clock >= due && m.Clock < r.backgroundEnd()
}

// unknownSince returns when the outcome of an unknown row became unknown.
func (r *Row) unknownSince() int64 { return cmp.Or(r.ReportedUnknownAt, r.LeaseUntil) }

// backgroundEnd returns when the lookups of an unknown row in the background end.
func (r *Row) backgroundEnd() int64 { return max(r.unknownSince(), r.mayRunUntil()) + backgroundTime }

// ask grants the question for a lookup in the background.
func (x executor) ask(c *command.Ask) (*Row, Outcome, error) {
	id := recordID(c.Id)
	row, outcome, err := x.findExpected(id, c.ExpectedToken)
	if err != nil || outcome != OutcomeDone {
		return row, outcome, err
	}
	if c.Order && x.Meta().FeatureLevel() >= admin.ServiceLevel {
		return x.askInBackground(id, row, c)
	}
	e := row.extra()
	if isRepeated := e.Asked.Token != 0 && e.Asked.Owner == c.Owner && (e.Lookup != nil || e.Named != nil); !isRepeated && !x.Meta().LookupDue(row) {
		return row, OutcomeLookingUp, nil
	}
	if e.Named != nil {
		return x.offer(id, row, c.Owner)
	}
	return x.putQuestion(id, row, *row, c.Owner, e.Lookup.ByAccount)
}

// answer settles a record if the answer counts. Otherwise, it only ends the question.
func (x executor) answer(c *command.Answer) (*Row, Outcome, error) {
	id := recordID(c.Id)
	row, err := x.Row(id)
	if err == nil && c.OrderStatus != "" && x.Meta().FeatureLevel() >= admin.ServiceLevel {
		return x.answerInBackground(id, row, c)
	}
	asked, unused := row.extra().Asked, row.remembers(x.now)
	if err != nil || asked.Token == 0 || asked.Token != c.Token || row.named() != nil || row.StateAt(x.now) == onced.StateAbsent && !unused {
		return nil, OutcomeStaleToken, err
	}
	quiet := max(x.Meta().InGap(row).GapQuietAt, x.Meta().lookupQuietAt(row.Timeout, row.ProbeAfter, asked.At))
	counts := row.mayRunUntil()
	next := *row
	a := &next.edit().Asked
	a.Token, a.Owner, a.Until, a.Failed = 0, "", x.now, c.Response == nil && !c.NotExecuted
	switch {
	case !unused && row.StateAt(x.now) != onced.StateUnknown: // The holder is back.
	case c.Response != nil && quiet != 0 && !asked.ByAccount:
		x.leaveToOperator(&next, asked)
	case c.Response != nil && unused:
		next.Token, next.Owner, next.Attempt = asked.Token, asked.Owner, max(next.Attempt, 1)
		next = *next.settle(c.Response, x.now)
		if err := x.noteDecline(id, row, &next, c.Response); err != nil {
			return nil, 0, err
		}
		next.addAttempt(onced.Attempt{Outcome: onced.AttemptExecuted, SettledBy: onced.ByLookup, SettledAt: onced.Instant(x.now)})
	case c.Response != nil:
		return x.finish(id, row, c.Response, 0, onced.ByLookup)
	case !c.NotExecuted || asked.At < quiet:
	case unused:
		next.GapQuietAt, next.Extra.ClearedAt, next.Extra.Asked = 0, x.now, Asked{}
	case counts != 0 && asked.At >= counts:
		free := x.freedByAnswer(id, row)
		return free, OutcomeDone, x.put(id, row, free)
	}
	return &next, OutcomeDone, x.put(id, row, &next)
}

// freedByAnswer is like freed, but the next reserve continues the numbers of the attempts.
func (x reader) freedByAnswer(id onced.ID, row *Row) *Row {
	free := x.freed(id, row, onced.ByLookup)
	if free != nil {
		free.Attempt, free.edit().NumberOffset = row.Attempt, row.extra().NumberOffset
	}
	return free
}

// leaveToOperator makes a new row unknown until an operator or a lookup that tells accounts apart settles it.
func (x reader) leaveToOperator(next *Row, asked Asked) {
	if next.Phase == PhaseFree {
		next.Token, next.Owner, next.Attempt = asked.Token, asked.Owner, next.Attempt+1
	}
	next.Phase, next.UnknownReason, next.CompletedAt = PhaseUnknown, stored.AmbiguousInTable, 0
	next.ReportedUnknownAt = cmp.Or(next.ReportedUnknownAt, x.now)
}

// adviceLeft returns how long clients should keep retrying an unknown row, in milliseconds.
func (r *Row) adviceLeft(now int64) int64 {
	switch e := r.extra(); {
	case r.UnknownReason == stored.AmbiguousInTable || r.UnknownReason == stored.LostStep || e.Named != nil,
		r.IsErased() && r.ReportedUnknownAt != 0:
		return 0
	case e.Lookup != nil || e.Asked.Count > 0:
		return max(r.mayRunUntil(), r.GapQuietAt, cmp.Or(e.Asked.FirstAt, now)) + adviceTime - now
	case r.ReportedUnknownAt == 0, strings.HasPrefix(r.UnknownReason, stored.SlowHandler), // Its holder can still complete it.
		r.Retry, r.hasSteps(), r.subject().HasOrder(), // A retry can settle it.
		r.Service != "": // Only its gateway knows whether the route has a lookup.
		return r.unknownSince() + settleTime.Milliseconds() - now
	}
	return 0
}

// QuestionOf returns the question of a result with OutcomeAsk.
func QuestionOf(id onced.ID, r *Row) onced.Question {
	q := onced.Question{ID: id, Token: onced.Token(r.Extra.Asked.Token), Attempt: r.Attempt, Request: r.Request, Within: duration(lookupTime(r.Timeout))}
	if l := r.Extra.Lookup; l != nil {
		q.Account = l.Account
	}
	if n := r.named(); n != nil {
		q.Account, q.Input = n.Account, n.Input
	}
	return q
}

// AskCommand returns the command that requests a question about an unknown attempt. owner is a nonce.
func AskCommand(id onced.ID, attempt onced.Token, owner string) *command.Command {
	return &command.Command{Kind: &command.Command_Ask{Ask: &command.Ask{Id: idMessage(id), ExpectedToken: uint64(attempt), Owner: owner}}}
}

// AnswerCommand returns the command for an answer.
func AnswerCommand(r onced.AnswerRequest) *command.Command {
	return &command.Command{Kind: &command.Command_Answer{Answer: &command.Answer{
		Id: idMessage(r.ID), Token: uint64(r.Token), Response: responseMessage(r.Response), NotExecuted: r.NotExecuted,
		OrderStatus: string(r.OrderStatus), Proof: r.Proof,
	}}}
}

// AsksFor reports whether the caller of r may look the row up, or resume it, in the background.
func AsksFor(r onced.QuestionsRequest, id onced.ID, row *Row) bool {
	if r.Order != "" {
		return asksForOrder(r, id, row)
	}
	l, n := row.extra().Lookup, row.named()
	if n != nil {
		l = &onced.Lookup{Name: n.Name, Account: n.Account, Caller: n.Caller}
	}
	return l != nil && r.Operations == (n != nil) && l.Name == r.Name && l.Caller == r.Caller && id.Scope == r.Scope &&
		(id.Tenant == r.Tenant || r.AllAccounts && l.Account != "" && onced.ServiceOf(id.Tenant) == onced.ServiceOf(r.Tenant))
}

package explore

import (
	"math"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
)

var _ fsm.Tx = (*app)(nil)

func (a *app) row(record uint8) *fsm.Row { return a.pool.rows[a.rows[record]] }

func (a *app) state(record uint8) onced.State { return a.row(record).StateAt(int64(a.clock())) }

// count returns the number of records in the scenario.
func (a *app) count() uint8 { return uint8(len(a.ids)) }

// Row implements fsm.View.
func (a *app) Row(id onced.ID) (*fsm.Row, error) { return a.row(uint8(slices.Index(a.ids, id))), nil }

// PutRow implements fsm.Tx.
func (a *app) PutRow(id onced.ID, old, row *fsm.Row) {
	n := &a.rows[slices.Index(a.ids, id)]
	if a.pool.rows[*n] != old && a.pool.number(old) != *n {
		a.fail("The state machine replaces another row than the one in the table, which corrupts the indexes.")
	}
	*n = a.pool.number(row)
}

// CanceledUntil implements fsm.View. No history lasts as long as the table remembers an owner.
func (a *app) CanceledUntil(_ onced.ID, owner string) (int64, error) {
	return int64(a.canceled>>ownerNumber(owner)&1) * math.MaxInt32, nil
}

// PutCancel implements fsm.Tx.
func (a *app) PutCancel(_ onced.ID, owner string, _, _ int64) { a.canceled |= 1 << ownerNumber(owner) }

// Due implements fsm.View.
func (a *app) Due(now int64, _ int) (due []fsm.DueItem, _ error) {
	for r := range a.count() {
		if row := a.row(r); row != nil && row.Due() != 0 && row.Due() <= now {
			due = append(due, fsm.DueItem{At: row.Due(), ID: a.ids[r]})
		}
	}
	return due, nil
}

// PutDecision implements fsm.Tx.
func (a *app) PutDecision(fsm.DueItem, *admin.Decision) {}

// Counts implements fsm.View.
func (a *app) Counts(string) (fsm.Counts, error) {
	return fsm.Counts{Keys: int64(a.keys), Open: int64(a.open)}, nil
}

// PutCounts implements fsm.Tx.
func (a *app) PutCounts(_ string, c fsm.Counts) { a.keys, a.open = int8(c.Keys), int8(c.Open) }

// Meta implements fsm.View.
func (a *app) Meta() fsm.Meta {
	return newMeta(a.tableTime, a.lastToken, a.pool.routes[a.routes])
}

// PutMeta implements fsm.Tx.
func (a *app) PutMeta(m fsm.Meta) {
	a.tableTime, a.lastToken = int32(m.Clock), uint8(m.LastToken)
	if m.Routes != a.pool.routes[a.routes] {
		a.routes = a.pool.numberRoutes(m.Routes)
	}
}

// metaNow is like Meta, but with the cluster's time.
func (a *app) metaNow() fsm.Meta {
	m := a.Meta()
	m.Clock = int64(a.clock())
	return m
}

// apply applies one command as a separate log entry.
func (a *app) apply(c *command.Command) fsm.Result {
	result, err := a.pool.apply(a, a.clock(), c)
	if err != nil {
		a.fail("The state machine stops: %v", err)
	}
	return result
}

// decide has the state machine decide a call.
func (a *app) decide(m message) fsm.Result {
	m.sentAt, m.repeated = 0, false
	c, ok := a.commands[m]
	if !ok {
		c = a.translate(m)
		a.commands[m] = c
	}
	before := a.rows
	r := a.apply(c)
	if a.story != nil && m.verb != renew {
		a.narrate("The %s for %s: %s.", m.verb, recordNames[m.record], r.Outcome)
	}
	if r.Outcome == fsm.OutcomeReserved && m.record > 0 {
		a.checkStart(m)
	}
	if m.verb == resolve && r.Outcome == fsm.OutcomeDone && a.restored {
		a.foreign = false // From here on, a lookup is as right as without a gap.
	}
	a.checkChanges(before)
	return r
}

func (a *app) translate(m message) *command.Command {
	id, token := a.ids[m.record], onced.Token(m.token)
	var response *onced.Response
	if m.result >= success {
		response = &onced.Response{Status: 200, Body: []byte{byte(m.result)}}
	}
	switch m.verb {
	case reserve:
		return fsm.ReserveCommand(a.reserveRequest(m))
	case renew:
		return fsm.RenewCommand(onced.RenewRequest{ID: id, Token: token})
	case complete, report:
		return fsm.CompleteCommand(onced.CompleteRequest{ID: id, Token: token, Response: response})
	case release:
		return fsm.ReleaseCommand(onced.ReleaseRequest{ID: id, Token: token})
	case cancel:
		return fsm.CancelCommand(id, ownerNames[m.owner])
	case resolve:
		return fsm.ResolveCommand(onced.ResolveRequest{ID: id, Token: token, Response: response})
	case ask:
		return fsm.AskCommand(id, token, ownerNames[m.owner])
	}
	return fsm.AnswerCommand(onced.AnswerRequest{ID: id, Token: token, Response: response, NotExecuted: m.result == notFound})
}

func (a *app) reserveRequest(m message) onced.ReserveRequest {
	r := onced.ReserveRequest{
		ID: a.ids[m.record], Owner: ownerNames[m.owner],
		Lease: millis(appLease), Retention: millis(a.rules.retention()), Timeout: millis(appTimeout),
	}
	if m.lookUp {
		r.Lookup = &onced.Lookup{ByAccount: !a.rules.Shared}
	}
	if a.rules.step(m.record).Retry {
		r.OnLapse = onced.Retry
	}
	if m.record > 0 {
		r.Step = &onced.Step{Name: recordNames[m.record], Key: key.Key, Token: onced.Token(m.operation)}
		return r
	}
	if r.Fingerprint, r.Steps = "X", len(a.rules.Steps) > 0; m.lookUp {
		r.Lookup.Name = "shop"
	}
	return r
}

// restore replaces the table with the backup. Handlers continue.
func (a *app) restore() {
	a.pass(a.now + 1) // The gap begins after everything in the backup.
	a.foreign = a.rules.Shared && a.backup.rows[0] == 0
	a.appTable, a.backup, a.restored = a.backup, appTable{}, true
	for r := range a.truth {
		a.truth[r] = truth{charged: a.truth[r].charged}
		for h := range a.handlers {
			a.handlers[h].runs[r].effect.attempt = 0
		}
	}
	for i := range a.late {
		a.late[i].attempt = 0
	}
	for i := len(a.detached) - 1; i >= 0; i-- {
		if a.detached[i].verb == resolve { // An operator's decision is not sent to the new cluster.
			remove(a.detached[:], i)
		}
	}
	a.PutMeta(a.Meta().WithGap(routelist.GapRestore))
	a.apply(tick)
}

package explore

import (
	"math"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
)

var _ fsm.Tx = (*shop)(nil)

func (s *shop) row(record uint8) *fsm.Row { return s.pool.rows[s.rows[record]] }

func (s *shop) state(record uint8) onced.State { return s.row(record).StateAt(int64(s.now)) }

func (s *shop) record(id onced.ID) uint8 {
	record, ok := s.records[id]
	if !ok {
		panic("the world has no row for " + string(id.Key))
	}
	return record
}

// Row implements fsm.View.
func (s *shop) Row(id onced.ID) (*fsm.Row, error) {
	if id.Scope == fsm.GuardScope && id.Tenant == "*" { // No guard of this world spans accounts.
		return nil, nil
	}
	return s.row(s.record(id)), nil
}

// PutRow implements fsm.Tx.
func (s *shop) PutRow(id onced.ID, old, row *fsm.Row) {
	n := &s.rows[s.record(id)]
	if s.pool.rows[*n] != old && s.pool.number(old) != *n {
		s.fail("The state machine replaces another row than the one in the table, which corrupts the indexes.")
	}
	*n = s.pool.number(row)
}

// CanceledUntil implements fsm.View. No history lasts as long as the table remembers an owner.
func (s *shop) CanceledUntil(_ onced.ID, owner string) (int64, error) {
	return int64(s.canceled>>ownerNumber(owner)&1) * math.MaxInt32, nil
}

// PutCancel implements fsm.Tx.
func (s *shop) PutCancel(_ onced.ID, owner string, _, _ int64) { s.canceled |= 1 << ownerNumber(owner) }

// Due implements fsm.View.
func (s *shop) Due(now int64, _ int) (due []fsm.DueItem, _ error) {
	for record, n := range s.rows {
		if row := s.pool.rows[n]; row != nil && row.Due() != 0 && row.Due() <= now {
			due = append(due, fsm.DueItem{At: row.Due(), ID: s.ids[record]})
		}
	}
	return due, nil
}

// PutDecision implements fsm.Tx.
func (s *shop) PutDecision(fsm.DueItem, *admin.Decision) {}

// Counts implements fsm.View.
func (s *shop) Counts(string) (fsm.Counts, error) { return fsm.Counts{}, nil }

// PutCounts implements fsm.Tx.
func (s *shop) PutCounts(string, fsm.Counts) {}

// Meta implements fsm.View.
func (s *shop) Meta() fsm.Meta {
	return newMeta(s.tableTime, s.lastToken, s.pool.routes[s.routes])
}

// PutMeta implements fsm.Tx.
func (s *shop) PutMeta(m fsm.Meta) {
	s.tableTime, s.lastToken = int32(m.Clock), uint8(m.LastToken)
	if m.Routes != s.pool.routes[s.routes] {
		s.routes = s.pool.numberRoutes(m.Routes)
	}
}

// apply applies one command as a separate log entry.
func (s *shop) apply(c *command.Command) fsm.Result {
	result, err := s.pool.apply(s, s.now, c)
	if err != nil {
		s.fail("The state machine stops: %v", err)
	}
	return result
}

// decide has the state machine decide a call.
func (s *shop) decide(m orderCall) fsm.Result {
	m.sentAt, m.repeated = 0, false
	c, ok := s.commands[m]
	if !ok {
		c = s.translate(m)
		s.commands[m] = c
	}
	before := s.row(m.record)
	r := s.apply(c)
	if s.story != nil && m.verb != renew {
		s.narrate("The %s for %s: %s.", m.verb, recordName(m.record), r.Outcome)
	}
	switch r.Outcome {
	case fsm.OutcomeGuardRunning, fsm.OutcomeGuardUnknown, fsm.OutcomeGuardDone:
		s.checkRefusal(m, before, r)
	case fsm.OutcomeReserved:
		s.doubt = s.doubt || s.rules.Retry && before.IsOpen()
	}
	s.checkTable()
	return r
}

func (s *shop) translate(m orderCall) *command.Command {
	id, token := s.ids[m.record], onced.Token(m.token)
	response := map[result]*onced.Response{success: {Status: 200}, partial: {Status: 402}}[m.result]
	switch m.verb {
	case reserve:
		return fsm.ReserveCommand(s.reserveRequest(m))
	case renew:
		return fsm.RenewCommand(onced.RenewRequest{ID: id, Token: token})
	case complete, report:
		return fsm.CompleteCommand(onced.CompleteRequest{ID: id, Token: token, Response: response})
	case release:
		return fsm.ReleaseCommand(onced.ReleaseRequest{ID: id, Token: token})
	case cancel:
		return fsm.CancelCommand(id, ownerNames[m.owner])
	case resolve:
		return fsm.ResolveCommand(onced.ResolveRequest{ID: id, Token: token, Response: response, Force: s.rules.Retry})
	case ask:
		return fsm.AskCommand(id, token, ownerNames[m.owner])
	}
	return fsm.AnswerCommand(onced.AnswerRequest{ID: id, Token: token, Response: response, NotExecuted: m.result == notFound})
}

func (s *shop) reserveRequest(m orderCall) onced.ReserveRequest {
	r := onced.ReserveRequest{
		ID: s.ids[m.record], Owner: ownerNames[m.owner], Takeover: onced.Token(m.takeover), ObserveGuards: m.stores,
		Lease: millis(orderLease), Timeout: millis(orderTimeout), Retention: millis(900 * period),
	}
	if s.rules.Expires {
		r.Retention, r.Tombstone = millis(period), millis(period)
	}
	if s.rules.Retry {
		r.OnLapse = onced.Retry
	}
	if s.rules.Client && s.rules.LookUp && s.hasEffect(m.record) && !m.stores {
		r.Lookup = &onced.Lookup{ByAccount: true}
	}
	if part := m.record % parts; part > 0 {
		r.Step = &onced.Step{Name: recordNames[part], Key: s.ids[m.record-part].Key, Token: onced.Token(m.operation)}
		return r
	}
	if r.Fingerprint, r.Steps, r.Subject = "X", s.rules.Steps > 0, s.subject; r.Lookup != nil {
		r.Lookup.Name = "shop"
	}
	return r
}

// hasEffect reports whether a record calls the provider itself.
func (s *shop) hasEffect(record uint8) bool { return record%parts > 0 || s.rules.Steps == 0 }

package fsm

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
)

// FactsOf returns what the table knows about a key. It uses only the methods Row, Meta, Memo, and Memos of the view.
func FactsOf(id onced.ID, v View) (f admin.Facts, _ error) {
	m := v.Meta()
	x := reader{v, m.Clock}
	r := &request{Reserve: &command.Reserve{}, id: id}
	if err := x.load(r); err != nil {
		return f, err
	}
	shown, err := m.Shown(id, r.row, x.Row)
	if err != nil {
		return f, err
	}
	if f.Record, f.LacksBody, err = ListedRecord(id, shown, x.now); err != nil {
		return f, err
	}
	f.Now, f.KeepsAttempts, f.GapSince = onced.Instant(x.now), x.keepsAttempts(id), m.gapOfRecord(f.Record)
	if route := m.Routes.find(f.Record.RouteDigest); route != nil {
		f.NoLookup = !route.Lookup && !f.Record.Subject.HasOrder()
	}
	if !f.Record.Subject.IsGuarded() {
		return f, nil
	}
	f.NoOrderLookup = r.row.followsOrder() && r.row.Service == "" && !r.row.HasOrderLookup()
	r.guards = newGuardSet(id.Tenant, f.Record.Subject)
	o, err := x.findObstacle(r, noID)
	if err != nil {
		return f, err
	}
	if o.outcome != proceed {
		f.Refusal = onced.Code(o.outcome.String())
		f.ByOrder = f.Record.Subject.HasOrder() && o.guard == f.Record.Subject.Pays.Guard()
	}
	if r.row.IsOpen() && r.row.named() == nil {
		f.Idle, err = x.isIdle(id, r.row)
	}
	return f, err
}

// ListedRecord is like RecordOf, but sets ResponseStatus, and describes a released key too. lacksBody means that no retry
// can get the response.
func ListedRecord(id onced.ID, r *Row, now int64) (_ onced.Record, lacksBody bool, _ error) {
	record := RecordOf(id, r, now)
	if record.State == onced.StateCompleted {
		response, err := viewResponse(r.Response)
		if err != nil {
			return record, false, err
		}
		record.ResponseStatus = response.Status
		lacksBody = response.BodyOmitted && response.Reference == ""
		lacksBody = lacksBody || r.IsErased()
	}
	if record.OrderStatus == onced.OrderPaid { // Its response is only a placeholder.
		record.ResponseStatus = 0
	}
	if attempts := r.AttemptsAt(now); record.State == onced.StateAbsent && len(attempts) > 0 {
		record.Route, record.Subject, record.Step = r.Route, r.subject(), r.Extra.Step
		record.Attempts, record.Attempt = attempts, attempts[len(attempts)-1].Number
		record.CreatedAt, record.ErasedAt = attempts[0].StartedAt, onced.Instant(r.Extra.ErasedAt)
	}
	return record, lacksBody, nil
}

// gapOfRecord returns the start of the latest gap in which the key may have had an attempt without a record, or 0.
func (m Meta) gapOfRecord(r onced.Record) (since onced.Instant) {
	list := m.RouteList()
	gaps := []routelist.Gap{list.Gap}
	if slices.Contains(list.GapEnded, stored.ServiceName(r.Tenant)) {
		gaps = nil
	}
	lacksRoute := r.State == onced.StateAbsent && r.Route == ""
	for _, route := range list.Routes {
		mayBeOwn := route.Match == r.Route || lacksRoute
		if mayBeOwn && route.Private == onced.ServiceOf(r.Tenant) {
			gaps = append(gaps, route.Gap)
		}
	}
	for _, gap := range gaps {
		endedBefore := r.CompletedAt != 0 && r.CompletedAt < gap.Since
		if gap.OpenAt(list.Now) && !endedBefore {
			since = max(since, gap.Since)
		}
	}
	return since
}

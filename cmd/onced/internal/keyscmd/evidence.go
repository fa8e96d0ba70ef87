package keyscmd

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// This file finds out for which time a report proves that an operation without a row did not run. That time lies between
// two successes that the report has, because an export can lack its oldest or newest rows, whatever --covers says. A report
// that lacks a success proves nothing, because it is filtered or cut off.

// never is later than every other time.
const never = onced.Instant(math.MaxInt64)

// evidence is what the successes that onced has seen say about a report.
type evidence struct {
	start   onced.Instant // when the report's first success had ended, or never
	end     onced.Instant // when its last success began, or 0
	missing []onced.ID    // successes that it lacks
}

// doubt returns why the report does not prove that an operation did not run between two times, or "".
func (e evidence) doubt(began, ended onced.Instant) string {
	switch {
	case len(e.missing) > 0:
		return "the report seems incomplete"
	case began < e.start:
		return "the report has no success from before they began"
	case ended > e.end:
		return "the report has no success that began after they could last run"
	}
	return ""
}

// datedRow is a successful row with one of its records. The operation of the row happened between began and ended.
type datedRow struct {
	id           onced.ID
	began, ended onced.Instant
}

// isComparable reports whether a record is a completed operation of the same kind as the selected ones.
func (p *report) isComparable(r onced.Record) bool {
	if len(p.selected) == 0 || r.State != onced.StateCompleted || r.Declined || admin.MayBeOlder(r) {
		return false
	}
	return routeOf(r) == routeOf(p.selected[0]) && p.selectsName(r)
}

// mustList reports whether the report must have a row for a record if its response is a success.
func (p *report) mustList(r onced.Record) bool {
	if !p.isComparable(r) {
		return false
	}
	isCovered := p.start <= r.CreatedAt && r.CompletedAt <= p.end
	sameTenant := p.AllTenants || r.Tenant == p.selected[0].Tenant
	return isCovered && sameTenant
}

// datedRows returns the successful rows whose time is known.
func (p *report) datedRows() (dated []datedRow) {
	for _, row := range p.rows {
		if row.response == nil {
			continue
		}
		// A row that names an order can belong to any key of that order.
		began, ended := never, onced.Instant(0)
		for _, r := range row.records {
			began = min(began, r.CreatedAt)
			ended = max(ended, cmp.Or(r.CompletedAt, never))
		}
		for _, r := range row.records {
			// If a lookup or an operator has completed the key, its operation can be older than the record.
			if p.isComparable(r) && r.Attempts == nil {
				dated = append(dated, datedRow{r.ID, began, ended})
			}
		}
	}
	return dated
}

// findEvidence compares the report with the stored responses.
func (p *report) findEvidence(k onced.Keeper) (e evidence, err error) {
	// successOf returns the status of a record if it is a 2xx or 3xx and no decline, and otherwise 0.
	successOf := func(id onced.ID) int {
		if err != nil {
			return 0
		}
		r, getErr := k.Get(p.app.Ctx, onced.GetRequest{ID: id})
		if onced.CodeOf(getErr) != onced.CodeKeyNotFound {
			err = getErr
		}
		decline := onced.Header{Name: onced.OutcomeHeader, Value: onced.OutcomeDeclined}
		if r.Response == nil || r.Response.Status >= 400 || slices.Contains(r.Response.Headers, decline) {
			return 0
		}
		return r.Response.Status
	}
	isSuccess := func(row datedRow) bool { return successOf(row.id) != 0 }

	e.start = never
	rows := p.datedRows()
	slices.SortFunc(rows, func(a, b datedRow) int { return cmp.Compare(a.ended, b.ended) })
	if i := slices.IndexFunc(rows, isSuccess); i >= 0 {
		e.start = rows[i].ended
	}
	slices.SortFunc(rows, func(a, b datedRow) int { return cmp.Compare(b.began, a.began) })
	if i := slices.IndexFunc(rows, isSuccess); i >= 0 {
		e.end = rows[i].began
	}

	for _, id := range p.unlisted {
		switch status := successOf(id); {
		case status == 0:
		case status >= 300 && p.declined[id]: // A form also redirects after a decline.
		case p.declined[id] && !p.Force: // With swapped statuses, the command would complete declined payments.
			return e, fmt.Errorf("a successful key has only failed rows; check --succeeded and --failed, "+
				"or add --force if it has no charge (see %s)", keyCommand("get", id, ""))
		default:
			e.missing = append(e.missing, id)
		}
	}
	if len(e.missing) > 0 {
		p.counts["successful keys have no row; export all rows, or add --force if none has a charge. See "+
			keyCommand("get", e.missing[0], "")] = len(e.missing)
	}
	if p.Force {
		e.missing = nil
	}
	return e, err
}

package fsm

import (
	"fmt"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/routelist"
)

// This file starts the attempt of a reserve that has passed its phases.

func (x executor) start(r *request) (*Row, Outcome, error) {
	next, err := x.nextRow(r)
	if err != nil {
		return nil, 0, err
	}
	if o := r.Operation; o != nil {
		next.edit().Named = &Named{Name: o.Name, Account: o.Account, Caller: o.Caller, Input: o.Input, Since: x.now}
	}
	if l := x.orderLookupOf(r); l != nil || next.extra().OrderLookup != nil {
		next.edit().OrderLookup = l
	}
	return x.grant(r, next, x.routeOf(r))
}

// nextRow returns the row for the next attempt of a key, without its holder.
func (x reader) nextRow(r *request) (next Row, err error) {
	if r.isUnused() {
		next = newRow(r, x.now)
	} else {
		next = x.takeOver(r)
	}
	if r.parent != nil {
		r.parent.adopt(&next, r.Step)
	}
	if s := r.nextSubject(); s != nil {
		e := next.edit()
		e.Subject, e.Standing.LateResponse = s, false
		e.Standing.Overrode, err = x.wouldRefuse(r)
	}
	return next, err
}

// newRow returns the first row of an unused key.
func newRow(r *request, now int64) Row {
	row := Row{Fingerprint: string(r.Fingerprint), Retry: r.Retry, Retention: r.RetentionMs, Tombstone: r.TombstoneMs, CreatedAt: now}
	row.inherit(r.row, now)
	return row
}

// takeOver returns the row that follows an open one. Later attempts keep the policies of the first reserve.
func (x reader) takeOver(r *request) Row {
	old, next := r.row, *r.row
	next.ReportedUnknownAt, next.UnknownReason, next.Imported = 0, "", false
	next.EarlierMayHaveRun = r.earlierMayHaveRun()
	if old.extra().Resumable { // Its policy was Retry only because of its steps.
		next.Retry = r.Retry
	}
	if r.guards.subject != nil && old.subject() == nil { // Nothing has recorded what happened before its first step.
		next.edit().Standing.RanOutsideSteps = old.hasSteps()
	}
	x.noteTakeover(r.id, old, &next, r.Takeover != 0 && !old.hasSteps())
	return next
}

// earlierMayHaveRun returns Row.EarlierMayHaveRun for the next attempt.
func (r *request) earlierMayHaveRun() bool {
	switch {
	case r.isUnused():
		return false
	case r.row.extra().Resumable: // Its last attempt has had an effect only if it has started a step, which sets the field.
		return r.row.EarlierMayHaveRun
	}
	return r.Takeover == 0 // Otherwise, the caller knows that nothing has happened.
}

// grant starts a new attempt: it fills in next and stores it, unless the owner is canceled or the
// tenant has reached its quota. route can be nil.
func (x executor) grant(r *request, next Row, route *routelist.RouteState) (*Row, Outcome, error) {
	until, err := x.CanceledUntil(r.id, r.Owner)
	if err != nil {
		return nil, 0, err
	}
	if r.row != nil && r.row.Owner == r.Owner && r.Owner != "" {
		until = max(until, r.row.ownerCanceledUntil(x.now))
	}
	if x.now < until {
		return r.row, OutcomeStaleToken, nil
	}
	if full, err := x.atQuota(r); full || err != nil {
		return nil, OutcomeQuota, err
	}
	token, err := x.nextToken()
	if err != nil {
		return nil, 0, fmt.Errorf("reserving: %w", err)
	}
	if next.GapQuietAt, err = x.quietAt(r.id, route, r.Reserve); err != nil {
		return nil, 0, err
	}
	if next.Digest = ""; route != nil {
		next.Digest = route.ID
	}
	next.Phase = PhaseRunning
	next.Attempt++
	next.Token, next.Owner = token, r.Owner
	next.Lease, next.LeaseUntil = r.LeaseMs, x.now+r.LeaseMs
	next.describe(r.Reserve)
	return &next, OutcomeReserved, x.putGuarded(r.id, r.row, &next, r.guards)
}

// describe copies to a new row what each reserve says about its own attempt.
func (r *Row) describe(c *command.Reserve) {
	if c.Step == nil {
		r.Route, r.Request, r.Service = c.Route, c.Request, c.Service
	}
	r.Timeout, r.ProbeAfter = c.TimeoutMs, c.ProbeAfterMs
	if was := r.extra(); was.Lookup == nil && was.Asked == (Asked{}) && !was.Resumable && !was.Worked && c.Lookup == nil && !c.Steps {
		return
	}
	e := r.edit()
	e.Lookup, e.Asked, e.Resumable, e.Worked = nil, Asked{}, c.Steps, false
	r.Retry = r.Retry || c.Steps
	if l := c.Lookup; l != nil {
		e.Lookup = &onced.Lookup{Name: l.Name, Account: l.Account, ByAccount: l.ByAccount, Caller: l.Caller}
	}
}

// atQuota reports whether a reserve would add a key to a tenant that has no room for it. A step belongs to an operation that
// has started, so there is always room for it.
func (x reader) atQuota(r *request) (bool, error) {
	counts, err := x.Counts(r.id.Tenant)
	keys, _ := countOf(r.row)
	return keys == 0 && r.Step == nil && counts.atQuota(r.MaxKeys), err
}

// repeatReserve gives a new lease to the owner of a record.
func (x executor) repeatReserve(r *request) (*Row, Outcome, error) {
	next := *r.row
	next.Lease, next.LeaseUntil = r.LeaseMs, x.now+r.LeaseMs
	return &next, OutcomeRepeated, x.put(r.id, r.row, &next)
}

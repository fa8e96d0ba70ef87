package fsm

import (
	"cmp"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// This file keeps the attempts of a record (spec §3.15).

// keepsAttempts reports whether the table may store the attempts of a key.
func (x reader) keepsAttempts(id onced.ID) bool {
	return id.Scope != stored.InternalScope && x.Meta().FeatureLevel() >= LookupLevel
}

// attemptNumber returns the onced.Attempt.Number of the row's latest attempt.
func (r *Row) attemptNumber() uint32 { return r.extra().NumberOffset + r.Attempt }

// currentAttempt describes the attempt of a row that has a holder, or had one.
func (r *Row) currentAttempt(now int64) onced.Attempt {
	e := r.extra()
	a := onced.Attempt{
		Number: r.attemptNumber(), OperationAttempt: e.OperationAttempt, Outcome: onced.AttemptRunning,
		StartedAt: onced.Instant(e.StartedAt),
	}
	if r.Attempt == 1 && a.StartedAt == 0 {
		a.StartedAt = onced.Instant(r.CreatedAt)
	}
	switch {
	case r.Settled():
		a.Outcome, a.SettledBy, a.SettledAt = onced.AttemptExecuted, onced.ByHolder, onced.Instant(r.CompletedAt)
	case r.Phase == PhaseUnknown || r.LeaseExpired(now):
		a.Outcome, a.UnknownAt, a.UnknownReason = onced.AttemptUnknown, onced.Instant(cmp.Or(r.ReportedUnknownAt, r.LeaseUntil)), unknownReason(r)
	}
	return a
}

// isUsual reports whether the row has had only its current attempt, and has nothing to say about that.
func (r *Row) isUsual() bool { return len(r.extra().Attempts) == 0 && r.extra().StartedAt == 0 }

// AttemptsAt returns onced.Record.Attempts, also for a key that is unused again. r can be nil.
func (r *Row) AttemptsAt(now int64) []onced.Attempt {
	switch {
	case r.isUsual() || r.StateAt(now) == onced.StateAbsent && !r.remembers(now):
		return nil
	case r.IsOpen():
		return append(slices.Clip(r.Extra.Attempts), r.currentAttempt(now))
	}
	return r.Extra.Attempts
}

// remembers reports whether the row has PhaseFree, and has not expired. r can be nil.
func (r *Row) remembers(now int64) bool {
	return r != nil && r.Phase == PhaseFree && (r.Due() == 0 || now < r.Due())
}

// addAttempt appends an attempt that has ended to a new row.
func (r *Row) addAttempt(a onced.Attempt) {
	e := r.edit()
	if len(e.Attempts) >= onced.MaxAttempts {
		e.Attempts = slices.Concat(e.Attempts[:onced.MaxAttempts/2], e.Attempts[onced.MaxAttempts/2+1:])
	}
	e.Attempts = append(slices.Clip(e.Attempts), a)
}

// settled returns the current attempt of a row with its outcome.
func (x reader) settled(row *Row, outcome, by string) onced.Attempt {
	a := row.currentAttempt(x.now)
	a.Outcome, a.SettledBy, a.SettledAt = outcome, by, onced.Instant(x.now)
	return a
}

// noteCompletion adds the last attempt to next, which is old with a response, unless that is the usual case.
func (x reader) noteCompletion(id onced.ID, old, next *Row, by string) {
	if (by != onced.ByHolder || !old.isUsual() || old.StateAt(x.now) == onced.StateUnknown) && x.keepsAttempts(id) {
		next.addAttempt(x.settled(old, onced.AttemptExecuted, by))
	}
}

// noteTakeover prepares next, a copy of old, for another attempt. cleared means that a lookup has not found the last one.
func (x reader) noteTakeover(id onced.ID, old, next *Row, cleared bool) {
	switch e := old.extra(); {
	case !x.keepsAttempts(id):
		return
	case cleared:
		next.addAttempt(x.settled(old, onced.AttemptNotExecuted, onced.ByLookup))
	case e.Worked || !e.Resumable:
		next.addAttempt(old.currentAttempt(x.now))
	}
	next.edit().StartedAt = x.now
}

// freed returns what remains of a row whose current attempt has not happened, or nil. The key is unused in both cases.
func (x reader) freed(id onced.ID, row *Row, by string) *Row {
	wasUnknown := by != onced.ByHolder || row.StateAt(x.now) == onced.StateUnknown
	if !wasUnknown && len(row.extra().Attempts) == 0 || !x.keepsAttempts(id) {
		return nil
	}
	old := row.extra()
	free := &Row{Phase: PhaseFree, Fingerprint: row.Fingerprint, Retention: row.Retention, CreatedAt: x.now, LeaseUntil: x.now, Extra: &Extra{
		Attempts: old.Attempts, NumberOffset: row.attemptNumber(), ClearedAt: old.ClearedAt, Step: old.Step, EndsAt: old.EndsAt,
	}}
	if by != onced.ByHolder {
		free.Extra.ClearedAt = x.now
	}
	if x.Meta().FeatureLevel() >= admin.ServiceLevel { // The search for its order must still find the attempts.
		free.CompletedAt, free.Route = x.now, row.Route
		free.Extra.Subject, free.Extra.ErasedAt = old.Subject, old.ErasedAt
	}
	if wasUnknown {
		free.addAttempt(x.settled(row, onced.AttemptNotExecuted, by))
	} else {
		free.Extra.NumberOffset-- // Nothing was sent, so it was no attempt.
	}
	return free
}

// inherit gives the row of an unused key what the key's old row remembers. old can be nil.
func (r *Row) inherit(old *Row, now int64) {
	if !old.remembers(now) {
		return
	}
	was := old.extra()
	e := &Extra{Attempts: was.Attempts, NumberOffset: old.attemptNumber(), ClearedAt: was.ClearedAt}
	if len(e.Attempts) > 0 {
		e.StartedAt = now
	}
	if old.Fingerprint == r.Fingerprint { // After the answer of a lookup, the numbers continue, as after a takeover.
		r.Attempt, e.NumberOffset = old.Attempt, was.NumberOffset
	}
	r.Extra = e
}

// settler returns who sent a call with the holder's token.
func settler(byLookup bool) string {
	if byLookup {
		return onced.ByLookup
	}
	return onced.ByHolder
}

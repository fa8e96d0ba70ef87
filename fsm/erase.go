package fsm

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// This file implements spec §3.17. The command names everything that it changes, so its sender decides how much work it is.

func (x executor) erase(c *command.Erase) error {
	for _, id := range c.Records {
		if err := x.eraseRecord(recordID(id), c); err != nil {
			return err
		}
	}
	for _, id := range c.Values {
		if err := x.eraseValue(recordID(id)); err != nil {
			return err
		}
	}
	for _, name := range c.Sessions {
		if err := x.eraseSession(name); err != nil {
			return err
		}
	}
	for _, d := range c.Decisions {
		x.eraseDecision(d)
	}
	for _, note := range c.Notes {
		if err := x.replaceNote(note); err != nil {
			return err
		}
	}
	x.requestPurge()
	return nil
}

// IsErased reports whether an operator has erased the row. r can be nil.
func (r *Row) IsErased() bool { return r.extra().ErasedAt != 0 }

// StepIDs returns the IDs of the steps that the row with this ID has started. r can be nil.
func (r *Row) StepIDs(id onced.ID) (steps []onced.ID) {
	for _, s := range r.extra().Steps {
		steps = append(steps, r.stepID(id, s.Name))
	}
	return steps
}

// eraseRecord erases a row and its steps.
func (x executor) eraseRecord(id onced.ID, c *command.Erase) error {
	row, err := x.Row(id)
	if err != nil || row == nil {
		return err
	}
	if id.Scope == stored.InternalScope { // Without its response, such a record would only mislead.
		return x.put(id, row, nil)
	}
	if id.Scope == OrderScope { // It blocks nothing. A caller that loses its question gets another one.
		x.PutRow(id, row, nil)
		return nil
	}
	for _, each := range append(row.StepIDs(id), id) {
		if err := x.eraseRow(each); err != nil {
			return err
		}
	}
	if c.Reason == "" || row.IsErased() {
		return nil
	}
	d := &command.Decision{Id: idMessage(id), Action: admin.DecisionErased, Who: c.Who, Reason: c.Reason}
	return x.addDecision(d, &Row{Route: row.Route, Attempt: row.Attempt})
}

func (x executor) eraseRow(id onced.ID) error {
	row, err := x.Row(id)
	switch {
	case err != nil || row == nil || row.IsErased() && row.Phase != PhaseFree:
		return err
	case row.Phase != PhaseFree && row.StateAt(x.now) == onced.StateAbsent: // It would soon be deleted anyway.
		return x.put(id, row, nil)
	}
	next := *row
	e := next.edit()
	e.ErasedAt = x.now
	if e.Resumable || row.hasSteps() {
		e.StepSeed = row.stepSeed(id)
	}
	e.Lookup, e.Asked = nil, Asked{Until: e.Asked.Until} // A lookup that is in flight no longer counts.
	if next.Phase == PhaseTombstone {
		next.Response = nil // It is a checksum.
	}
	if err := next.scrub(id); err != nil {
		return err
	}
	x.PutRow(id, row, &next) // Its owner, its guards, and the counts stay the same.
	return nil
}

// keepErased removes what a command has added to a new row that is erased, such as the response of a late complete. old and
// row can be nil.
func (x executor) keepErased(id onced.ID, old, row *Row) error {
	if !old.IsErased() && !row.IsErased() {
		return nil
	}
	// The log has the content of the holder's calls. One purge at the end of the attempt removes all of it.
	if old.IsOpen() && (old.IsErased() && !row.IsOpen() || row.IsOpen() && row.ReportedUnknownAt != old.ReportedUnknownAt) {
		x.requestPurge()
	}
	if !row.IsErased() {
		return nil
	}
	return row.scrub(id)
}

// scrub removes the content of a new row. Calling it again changes nothing.
//
// An open row gets the policy Hold and loses its lookup. Another attempt would miss the checkpoint and the results of steps,
// and a lookup without the account or the URL could wrongly find nothing.
func (r *Row) scrub(id onced.ID) error {
	e := r.edit()
	r.Fingerprint, r.Request, r.Checkpoint = stored.ErasedFingerprint(id, r.Fingerprint), "", nil
	r.UnknownReason, e.Attempts = erasedReason(r.UnknownReason), slices.Clone(e.Attempts)
	for i, a := range e.Attempts {
		e.Attempts[i].UnknownReason = erasedReason(a.UnknownReason)
	}
	e.Subject = e.Subject.Erased(LabelPrefix)
	if r.IsOpen() {
		r.Retry, e.Lookup, e.OrderLookup = false, nil, nil
	}
	if e.Named != nil {
		n := r.editNamed()
		n.Account, n.Input = "", ""
	}
	if r.Phase != PhaseCompleted {
		return nil
	}
	var err error
	r.Response, err = erasedResponse(r.Response)
	return err
}

func erasedReason(reason string) string {
	if reason == "" {
		return ""
	}
	return stored.ErasedReason
}

// erasedResponse is onced.Response.Erased for an encoded response.
func erasedResponse(encoded []byte) ([]byte, error) {
	response, err := DecodeResponse(encoded)
	if err != nil {
		return nil, err
	}
	return appendResponse(nil, responseMessage(response.Erased())), nil
}

// hadResponse is hasResponse for an erased row. It can compare only what the erasure has kept.
func (r *Row) hadResponse(encoded []byte) bool {
	erased, _ := erasedResponse(encoded) // It has just been encoded.
	return r.Phase == PhaseTombstone || string(erased) == string(r.Response)
}

// hasFingerprint reports whether a request with a fingerprint can be that of the row. The record of an erased row shows the
// fingerprint "", which clients send back if their tags match.
func (r *Row) hasFingerprint(id onced.ID, fingerprint string) bool {
	return r.Fingerprint == fingerprint || r.IsErased() && (fingerprint == "" || r.Fingerprint == stored.ErasedFingerprint(id, fingerprint))
}

// mergeErased is mergeRow for an erased row that shareErasure has not matched with the other one. It changes no content.
func (x executor) mergeErased(id onced.ID, old, row *Row) (admin.ImportOutcome, error) {
	switch {
	case !old.AnyFingerprint && !row.AnyFingerprint && stored.ErasedFingerprint(id, old.Fingerprint) != stored.ErasedFingerprint(id, row.Fingerprint),
		old.subject().Contradicts(row.subject()), len(row.subject().Guards()) > len(old.subject().Guards()), lacksGuard(old, row),
		old.Settled() != row.Settled():
		return admin.ImportConflict, nil
	case !old.Imported || !old.Settled() || row.ExpiresAt() <= old.ExpiresAt() && row.Tombstone <= old.Tombstone:
		return admin.ImportPresent, nil
	}
	next := *old
	next.Retention, next.Tombstone = max(old.ExpiresAt(), row.ExpiresAt())-old.CompletedAt, max(old.Tombstone, row.Tombstone)
	return admin.ImportPresent, x.put(id, old, &next)
}

// eraseValue keeps the expiration of a value, and whether it is a marker.
func (x executor) eraseValue(id onced.ID) error {
	v, err := x.Value(id)
	if err != nil || v == nil || v.Erased {
		return err
	}
	next := *v
	next.Data, next.Erased = nil, true
	x.PutValue(id, v, &next)
	return nil
}

// HasOldValues reports whether the results in a session contain a value.
func (s *Session) HasOldValues() bool {
	return slices.ContainsFunc(s.Lanes, func(l Lane) bool { return len(withoutOldValues(l.Results)) != len(l.Results) })
}

// eraseSession removes all values from the results in a session, because these do not say which key they belong to. Only a
// request that is being repeated at this moment needs its result.
func (x executor) eraseSession(name string) error {
	s, err := x.Session(name)
	if err != nil || s == nil {
		return err
	}
	for i, lane := range s.Lanes {
		if erased := withoutOldValues(lane.Results); len(erased) != len(lane.Results) {
			s.Lanes[i].Results = erased
			x.PutSession(name, s, i)
		}
	}
	return nil
}

func withoutOldValues(results []byte) (erased []byte) {
	for d := (decoder{b: results}); len(d.b) > 0; {
		flags := d.byte()
		if len(d.bytes()) > 0 {
			flags |= flagErased
		}
		erased = appendBytes(append(erased, flags), "")
	}
	return erased
}

// eraseDecision replaces a decision with a copy that has no Request, unless it has expired.
func (x executor) eraseDecision(c *command.ErasedDecision) {
	d := &admin.Decision{
		ID: recordID(c.Decision.GetId()), At: onced.Instant(c.AtMs), Who: c.Decision.GetWho(), Action: c.Decision.GetAction(),
		Reason: c.Decision.GetReason(), Route: c.Route, Attempt: c.Attempt,
	}
	if due := c.AtMs + decisionLifetime; due > x.now {
		x.PutDecision(DueItem{At: due, Decision: c.Number, ID: d.ID}, d)
	}
}

// replaceNote replaces the body of a completed internal record.
func (x executor) replaceNote(c *command.ErasedNote) error {
	id := recordID(c.Id)
	row, err := x.Row(id)
	if err != nil || row == nil || row.Phase != PhaseCompleted || id.Scope != stored.InternalScope {
		return err
	}
	response, err := DecodeResponse(row.Response)
	if err != nil {
		return err
	}
	next := *row
	response.Body = c.Body
	next.Response = appendResponse(nil, responseMessage(response))
	x.PutRow(id, row, &next)
	return nil
}

// Erasure collects what one command erases.
type Erasure struct{ c command.Erase }

// AddRecord adds a record with its steps. An internal record or the row of an order is deleted instead.
func (e *Erasure) AddRecord(id onced.ID) { e.c.Records = append(e.c.Records, idMessage(id)) }

// AddValue adds a value of the Redis port.
func (e *Erasure) AddValue(id onced.ID) { e.c.Values = append(e.c.Values, idMessage(id)) }

// AddSession adds the values in the results of a session.
func (e *Erasure) AddSession(name string) { e.c.Sessions = append(e.c.Sessions, name) }

// AddDecision adds the Request of a stored decision.
func (e *Erasure) AddDecision(number uint64, d *admin.Decision) {
	e.c.Decisions = append(e.c.Decisions, &command.ErasedDecision{
		Number: number, AtMs: int64(d.At), Route: d.Route, Attempt: d.Attempt,
		Decision: &command.Decision{Id: idMessage(d.ID), Action: d.Action, Who: d.Who, Reason: d.Reason},
	})
}

// AddNote adds an internal record that is still needed, with the body that remains of it.
func (e *Erasure) AddNote(id onced.ID, body []byte) {
	e.c.Notes = append(e.c.Notes, &command.ErasedNote{Id: idMessage(id), Body: body})
}

// Command returns the command. With a reason, it stores a decision for each record. e must not be used afterward.
func (e *Erasure) Command(who, reason string) *command.Command {
	e.c.Who, e.c.Reason = who, reason
	return &command.Command{Kind: &command.Command_Erase{Erase: &e.c}}
}

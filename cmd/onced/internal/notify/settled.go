package notify

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// ended is an incident whose record is no longer unknown or running.
type ended struct {
	note
	stored onced.Record // contains the note
	record onced.Record // zero if the key is unused, or has been used again
}

// closeIncidents goes once through the notes.
func (n *Notifier) closeIncidents(ctx context.Context) error {
	return n.scan(ctx, n.Node.List, internalRecords(notePrefix), n.examineNote)
}

// examineNote returns the job that closes the incident of a note, or nil if it is still open. It also is while a holder
// that has come back, or a retry of an operation with steps, is running.
func (n *Notifier) examineNote(ctx context.Context, listed onced.Record) (job, error) {
	stored, err := n.get(ctx, onced.GetRequest{ID: listed.ID, Stale: true})
	if err != nil || stored.Response == nil {
		return nil, err
	}
	e := &ended{stored: stored}
	if !stored.Imported || json.Unmarshal(stored.Response.Body, &e.note) != nil || !e.hasValidID() {
		return nil, nil // Someone else has written this record.
	}
	record, err := n.recordOf(ctx, e.note)
	switch {
	case err != nil:
		return nil, err
	case !e.isAbout(record):
	case record.State == onced.StateUnknown || record.State == onced.StateInProgress:
		return nil, nil
	default:
		e.record = record
	}
	return func(ctx context.Context) error { return n.closeIncident(ctx, e) }, nil
}

// hasValidID reports whether the table can be asked for the record of a note. An invalid ID would stop the node.
func (n *note) hasValidID() bool {
	_, err := onced.KeyFromPath(string(n.Key))
	return onced.CheckFullTenant(n.Tenant) == nil && onced.CheckScope(n.Scope) == nil && (err == nil || n.Marker)
}

// recordOf returns the current record for a note's key, or one with StateAbsent if the key is unused.
func (n *Notifier) recordOf(ctx context.Context, about note) (onced.Record, error) {
	id := about.recordID()
	if !about.Marker {
		return n.get(ctx, onced.GetRequest{ID: id, Stale: true})
	}
	page, err := n.Node.ListMarkers(ctx, onced.ListRequest{Tenant: id.Tenant, Scope: &id.Scope, Prefix: string(id.Key), Exact: true})
	if err != nil || len(page.Records) == 0 {
		return onced.Record{}, err
	}
	return page.Records[0], nil
}

// historyOf returns the attempts and decisions that can have ended an incident.
func (n *Notifier) historyOf(ctx context.Context, e *ended) (admin.KeyHistory, error) {
	if e.Key == "" { // Redis clients can use this key, but it has no history.
		return admin.KeyHistory{}, nil
	}
	history, err := n.Node.KeyHistory(ctx, e.recordID())
	if err != nil || e.Step == nil || len(history.Attempts) > 0 || e.firstDecision(history) != nil {
		return history, err
	}
	// An operator who deletes an operation also deletes its steps.
	history, err = n.Node.KeyHistory(ctx, onced.ID{Tenant: e.Tenant, Scope: e.Step.Scope, Key: e.Step.Key})
	return admin.KeyHistory{
		Decisions: slices.DeleteFunc(history.Decisions, func(d admin.Decision) bool { return d.Action != admin.DecisionDeleted }),
	}, err
}

func (n *Notifier) closeIncident(ctx context.Context, e *ended) error {
	history, err := n.historyOf(ctx, e)
	if err != nil {
		return err
	}
	s, at := e.settlement(history)
	if e.record.OrderStatus == onced.OrderPaid && !e.record.Declined {
		e.Advice = admin.UnconfirmedAdvice
	}
	if err := n.write(ctx, eventItem(kindSettled, at, eventData{e.subject, s}, e.stored.Response.Headers)); err != nil {
		return err
	}
	return n.Node.Discard(ctx, e.stored.ID, e.stored.Token)
}

// decisionOutcomes contains the outcome for each action of an operator.
var decisionOutcomes = map[string]string{
	admin.DecisionCompleted: onced.AttemptExecuted, admin.DecisionReleased: onced.AttemptNotExecuted, admin.DecisionDeleted: outcomeDeleted,
}

// settlement returns how and when the incident has ended. Since then, the key can have been used, settled, or deleted again.
func (e *ended) settlement(h admin.KeyHistory) (settlement, onced.Instant) {
	attempt, decision := e.settledAttempt(h), e.firstDecision(h)
	switch {
	case attempt != nil && (attempt.SettledBy != onced.ByOperator || decision == nil):
		return settlement{Outcome: attempt.Outcome, SettledBy: attempt.SettledBy}, attempt.SettledAt
	case decision != nil:
		return settlement{decisionOutcomes[decision.Action], onced.ByOperator, decision.Who, decision.Reason}, decision.At
	case e.record.State != onced.StateAbsent: // The holder has renewed its lease, or the cluster keeps no attempts yet.
		return settlement{Outcome: onced.AttemptExecuted}, e.record.CompletedAt
	}
	return settlement{Outcome: outcomeGone}, onced.InstantOf(time.Now())
}

// settledAttempt returns the attempt that has ended the incident, or nil if the key does not remember it.
func (e *ended) settledAttempt(h admin.KeyHistory) *onced.Attempt {
	for _, a := range slices.Backward(h.Attempts) {
		switch {
		case a.SettledBy == "":
		case e.Unfinished && e.record.State != onced.StateAbsent, a.Number == e.Attempt && a.StartedAt <= e.UnknownSince:
			return &a
		}
	}
	return nil
}

// firstDecision returns the first decision of an operator since the incident began, or nil. An erasure or a resume settles nothing.
func (e *ended) firstDecision(h admin.KeyHistory) *admin.Decision {
	for _, d := range slices.Backward(h.Decisions) {
		if d.At > e.UnknownSince && d.Action != admin.DecisionErased && d.Action != admin.DecisionResumed {
			return &d
		}
	}
	return nil
}

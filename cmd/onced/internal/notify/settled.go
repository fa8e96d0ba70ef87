package notify

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
)

// ended is an incident whose record is no longer unknown or running.
type ended struct {
	subject
	note   onced.Record
	record onced.Record // zero if the key is unused, or has been used again
}

// closeIncidents goes once through the notes.
func (n *Notifier) closeIncidents(ctx context.Context) error {
	return n.scan(ctx, n.Node.List, internalRecords(notePrefix), n.examineNote)
}

// examineNote returns the job that closes the incident of a note, or nil if it is still open. It also is while a holder
// that has come back, or a retry of an operation with steps, is running.
func (n *Notifier) examineNote(ctx context.Context, listed onced.Record) (job, error) {
	note, err := n.get(ctx, onced.GetRequest{ID: listed.ID, Stale: true})
	if err != nil || note.Response == nil {
		return nil, err
	}
	e := &ended{note: note}
	if !note.Imported || json.Unmarshal(note.Response.Body, &e.subject) != nil || string(note.Key) != notePrefix+e.Incident {
		return nil, nil // Someone else has written this record.
	}
	record, err := n.recordOf(ctx, e.recordID())
	switch {
	case err != nil:
		return nil, err
	case incidentOf(record) != e.Incident:
	case record.State == onced.StateUnknown || record.State == onced.StateInProgress:
		return nil, nil
	default:
		e.record = record
	}
	return func(ctx context.Context) error { return n.closeIncident(ctx, e) }, nil
}

// recordOf is like get, but also finds a marker of the Redis port.
func (n *Notifier) recordOf(ctx context.Context, id onced.ID) (onced.Record, error) {
	record, err := n.get(ctx, onced.GetRequest{ID: id, Stale: true})
	if err != nil || record.State != onced.StateAbsent || !strings.HasPrefix(id.Scope, onced.MarkerScope) {
		return record, err
	}
	page, err := n.Node.ListMarkers(ctx, onced.ListRequest{Tenant: id.Tenant, Scope: &id.Scope, Prefix: string(id.Key), Exact: true})
	if err != nil || len(page.Records) == 0 {
		return onced.Record{}, err
	}
	return page.Records[0], nil
}

func (n *Notifier) closeIncident(ctx context.Context, e *ended) error {
	history, err := n.Node.KeyHistory(ctx, e.recordID())
	if err == nil && e.Step != nil && len(history.Attempts) == 0 && e.firstDecision(history) == nil {
		// An operator who deletes an operation also deletes its steps.
		history, err = n.Node.KeyHistory(ctx, onced.ID{Tenant: e.Tenant, Scope: e.Step.Scope, Key: e.Step.Key})
		history.Attempts = nil
		history.Decisions = slices.DeleteFunc(history.Decisions, func(d onced.Decision) bool { return d.Action != onced.DecisionDeleted })
	}
	if err != nil {
		return err
	}
	s, at := e.settlement(history)
	if err := n.write(ctx, eventItem(kindSettled, at, eventData{e.subject, s})); err != nil {
		return err
	}
	return n.Node.Discard(ctx, e.note.ID, e.note.Token)
}

// decisionOutcomes contains the outcome for each action of an operator.
var decisionOutcomes = map[string]string{
	onced.DecisionCompleted: onced.AttemptExecuted, onced.DecisionReleased: onced.AttemptNotExecuted, onced.DecisionDeleted: outcomeDeleted,
}

// settlement returns how and when the incident has ended. Since then, the key can have been used, settled, or deleted again.
func (e *ended) settlement(h onced.KeyHistory) (settlement, onced.Instant) {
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
func (e *ended) settledAttempt(h onced.KeyHistory) *onced.Attempt {
	for _, a := range slices.Backward(h.Attempts) {
		switch {
		case a.SettledBy == "":
		case e.Unfinished && e.record.State != onced.StateAbsent, a.Number == e.Attempt && a.StartedAt <= e.UnknownSince:
			return &a
		}
	}
	return nil
}

// firstDecision returns the first decision of an operator since the incident began, or nil.
func (e *ended) firstDecision(h onced.KeyHistory) *onced.Decision {
	for _, d := range slices.Backward(h.Decisions) {
		if d.At > e.UnknownSince {
			return &d
		}
	}
	return nil
}

package notify

import (
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// The last words of the types and IDs of events.
const (
	kindUnknown     = "unknown"
	kindSettled     = "settled"
	kindBlocked     = "blocked"
	kindUnconfirmed = "unconfirmed"
)

// event is the body of a webhook. Receivers depend on it, and notes contain its subject, so fields can only be added.
type event struct {
	Type      string        `json:"type"`
	Timestamp onced.Instant `json:"timestamp"` // when it happened, not when it was sent
	Data      eventData     `json:"data"`
}

type eventData struct {
	subject
	settlement
}

// subject describes an unknown outcome. It is the same in both events of an incident.
type subject struct {
	Incident     string          `json:"incident"`
	ClusterID    string          `json:"cluster_id"`
	Tenant       string          `json:"tenant"`
	Scope        string          `json:"scope"`
	Key          onced.Key       `json:"key"`
	Step         *onced.Step     `json:"step,omitzero"`
	Unfinished   bool            `json:"unfinished,omitzero"`
	Operation    *onced.Progress `json:"operation,omitzero"`
	Advice       string          `json:"advice,omitzero"` // for a named operation, or if the answer paid has settled the record
	Route        string          `json:"route,omitzero"`
	Request      string          `json:"request,omitzero"`
	Order        string          `json:"order,omitzero"`
	Attempt      uint32          `json:"attempt"` // like onced.Attempt.Number
	UnknownSince onced.Instant   `json:"unknown_since"`
	Reason       string          `json:"unknown_reason"`
	MayRunUntil  onced.Instant   `json:"may_run_until,omitzero"`
	Console      string          `json:"console,omitzero"`
}

func (s *subject) recordID() onced.ID { return onced.ID{Tenant: s.Tenant, Scope: s.Scope, Key: s.Key} }

// settlement describes how an incident has ended. It is zero in the event outcome.unknown.
type settlement struct {
	Outcome        string `json:"outcome,omitzero"`    // onced.AttemptExecuted, onced.AttemptNotExecuted, or one of the following
	SettledBy      string `json:"settled_by,omitzero"` // like that of onced.Attempt; "" if the cluster cannot tell
	Operator       string `json:"operator,omitzero"`
	OperatorReason string `json:"operator_reason,omitzero"`
}

// The outcomes that do not say whether the operation has happened.
const (
	outcomeDeleted = "deleted" // by an operator
	outcomeGone    = "gone"    // the record has ended, and the cluster does not remember how
)

// eventID returns the value of the header webhook-id.
func eventID(incident, kind string) string { return incident + "_" + kind }

// predecessor returns the ID of the event that must be delivered before the given one, or "".
func predecessor(id string) string {
	if incident, ok := strings.CutSuffix(id, eventID("", kindSettled)); ok {
		return eventID(incident, kindUnknown)
	}
	return ""
}

// eventItem returns the record that puts an event into the outbox.
func eventItem(kind string, at onced.Instant, data eventData, labels []onced.Header) admin.Item {
	return item(outboxPrefix+eventID(data.Incident, kind), event{Type: "outcome." + kind, Timestamp: at, Data: data}, labels...)
}

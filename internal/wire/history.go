package wire

import (
	"errors"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

type historyBody struct {
	Replays   *replaysBody    `json:"replays"`
	Decisions []decisionBody  `json:"decisions,omitzero"`
	Attempts  []onced.Attempt `json:"attempts,omitempty"`
	Steps     []stepBody      `json:"steps,omitempty"`
	Step      *onced.Step     `json:"step,omitzero"`

	Remembered []stored.Day `json:"remembered,omitempty"`
	Story      *admin.Story `json:"story,omitzero"`
}

type stepBody struct {
	Name     string          `json:"name"`
	Record   *recordBody     `json:"record"`
	Attempts []onced.Attempt `json:"attempts"`
	State    string          `json:"state,omitzero"`
}

type replaysBody struct {
	Count    int64         `json:"count"`
	LastAt   onced.Instant `json:"last_at,omitzero"`
	Since    onced.Instant `json:"since"`
	Complete bool          `json:"complete"`
}

type decisionBody struct {
	At      onced.Instant `json:"at"`
	Who     string        `json:"who"`
	Action  string        `json:"action"`
	Reason  string        `json:"reason"`
	Tenant  string        `json:"tenant"`
	Scope   string        `json:"scope"`
	Key     string        `json:"key"`
	Route   string        `json:"route,omitzero"`
	Request string        `json:"request,omitzero"`
	Attempt uint32        `json:"attempt"`
}

func newDecisions(decisions []admin.Decision) []decisionBody {
	bodies := make([]decisionBody, len(decisions))
	for i, d := range decisions {
		bodies[i] = decisionBody{d.At, d.Who, d.Action, d.Reason, d.Tenant, d.Scope, string(d.Key), d.Route, d.Request, d.Attempt}
	}
	return bodies
}

func decisionsOf(bodies []decisionBody) []admin.Decision {
	decisions := make([]admin.Decision, len(bodies))
	for i, b := range bodies {
		decisions[i] = admin.Decision{ID: onced.ID{Tenant: b.Tenant, Scope: b.Scope, Key: onced.Key(b.Key)}, At: b.At, Who: b.Who,
			Action: b.Action, Reason: b.Reason, Route: b.Route, Request: b.Request, Attempt: b.Attempt}
	}
	return decisions
}

// EncodeKeyHistory returns the history of a key as JSON. It includes the decisions only if the caller may see them.
func EncodeKeyHistory(h admin.KeyHistory, withDecisions bool) []byte {
	b := historyBody{Replays: &replaysBody{h.Replays.Count, h.Replays.LastAt, h.Replays.Since, h.Replays.Complete}}
	b.Attempts, b.Step, b.Remembered, b.Story = h.Attempts, h.Step, h.Remembered, h.Story
	for _, s := range h.Steps {
		b.Steps = append(b.Steps, stepBody{s.Name, newRecord(s.Record), s.Attempts, s.State(h.Now)})
	}
	if withDecisions {
		b.Decisions = newDecisions(h.Decisions)
	}
	return encode(b)
}

// DecodeKeyHistory decodes the history of a key.
func DecodeKeyHistory(data []byte) (admin.KeyHistory, error) {
	var b historyBody
	if err := decodeResponse(data, &b); err != nil {
		return admin.KeyHistory{}, err
	}
	if b.Replays == nil {
		return admin.KeyHistory{}, errors.New("the response is not the history of a key")
	}
	h := admin.KeyHistory{Replays: admin.Replays(*b.Replays), Decisions: decisionsOf(b.Decisions), Attempts: b.Attempts, Step: b.Step}
	h.Remembered, h.Story = b.Remembered, b.Story
	for _, s := range b.Steps {
		record, err := s.Record.record()
		if err != nil {
			return admin.KeyHistory{}, err
		}
		h.Steps = append(h.Steps, admin.StepHistory{Name: s.Name, Record: record, Attempts: s.Attempts})
	}
	return h, nil
}

type decisionsBody struct {
	Decisions  []decisionBody `json:"decisions"`
	NextCursor *string        `json:"next_cursor"`
}

// EncodeDecisions returns a page of decisions as JSON.
func EncodeDecisions(page admin.ListDecisionsResult) []byte {
	return encode(decisionsBody{newDecisions(page.Decisions), &page.NextCursor})
}

// DecodeDecisions decodes a page of decisions.
func DecodeDecisions(data []byte) (admin.ListDecisionsResult, error) {
	var b decisionsBody
	if err := decodeResponse(data, &b); err != nil {
		return admin.ListDecisionsResult{}, err
	}
	if b.NextCursor == nil {
		return admin.ListDecisionsResult{}, errors.New("the response is not a list of decisions")
	}
	return admin.ListDecisionsResult{Decisions: decisionsOf(b.Decisions), NextCursor: *b.NextCursor}, nil
}

package admin

import (
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// History returns what the records do not contain: who settled or deleted a record, and how often its response was
// replayed.
type History interface {
	// KeyHistory returns the history of a key, even if the key no longer has a record.
	KeyHistory(ctx context.Context, id onced.ID) (KeyHistory, error)

	// ListDecisions returns a page of the decisions about all keys, newest first.
	ListDecisions(ctx context.Context, r ListDecisionsRequest) (ListDecisionsResult, error)
}

// KeyHistory is the history of one key.
type KeyHistory struct {
	Replays   Replays
	Decisions []Decision      // newest first, at most DefaultListLimit
	Attempts  []onced.Attempt // like Record.Attempts, but also for a key that is unused again
	Steps     []StepHistory
	Step      *onced.Step // like Record.Step, but also for a step that has not happened
	// Remembered has the days on which requests with this key were completed whose records have ended, the oldest first.
	Remembered []stored.Day

	Facts        // only inside a node
	Story *Story // nil if the node is too old to send it
}

// StepHistory is the history of one step of an operation.
type StepHistory struct {
	Name     string
	Record   onced.Record    // without its response; its state is StateAbsent if the step has not happened
	Attempts []onced.Attempt // even if there was only one
}

// Replays contains how often a stored response was returned instead of running its operation again. Nodes count this in
// memory, so older replays can be missing.
type Replays struct {
	Count  int64
	LastAt onced.Instant // 0 if Count is 0
	Since  onced.Instant // all later replays are in Count; earlier ones can be missing
	// Complete reports whether all nodes responded. Otherwise, the replays of those that did not are missing.
	Complete bool
}

// Decision is a change of a record by an operator. It is kept for MaxRetention, even if the record is deleted earlier.
type Decision struct {
	onced.ID
	At      onced.Instant
	Who     string // the name of the operator's token
	Action  string // DecisionCompleted or one of the constants after it
	Reason  string
	Route   string // Route, Request, and Attempt are those of the record
	Request string
	Attempt uint32
}

// The actions of a Decision.
const (
	DecisionCompleted = "completed" // the operation happened, and the operator stored its response
	DecisionReleased  = "released"  // the operation did not happen, and the key is free
	DecisionResumed   = "resumed"   // a named operation goes on
	DecisionDeleted   = "deleted"
	DecisionAllowed   = "allowed" // the guards ignore the record, so that another key can run
)

// ListDecisionsRequest contains the arguments of History.ListDecisions.
type ListDecisionsRequest struct {
	Tenant     string
	AllTenants bool   // list the decisions of every tenant; Tenant must be ""
	OfService  string // see onced.ListRequest
	Limit      int    // 0 = DefaultListLimit
	Cursor     string // the previous page's NextCursor
}

// ListDecisionsResult is one page of decisions.
type ListDecisionsResult struct {
	Decisions  []Decision
	NextCursor string // "" on the last page
}

// DecisionErased is the action of a Decision that has erased a record.
const DecisionErased = "erased"

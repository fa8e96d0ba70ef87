package fsm

import (
	"fmt"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/stored"
)

// Result is the result of a command.
type Result struct {
	Outcome Outcome
	Row     *Row   // the record after the command, unless the Outcome says otherwise; nil = there is none
	Now     int64  // the time at which the command ran
	Values  []byte // the results of a WriteValues or an Import; see ValueResults and ImportResult
}

// Outcome says whether a command succeeded, or why it was refused. Nodes send each other these
// values, so they must not change.
type Outcome uint32

const (
	OutcomeReserved Outcome = 1 // a new reservation
	OutcomeRepeated Outcome = 2 // the owner already had the reservation
	OutcomeReplayed Outcome = 3 // the operation is completed, and the row has its response
	OutcomeDone     Outcome = 4 // the command took effect now or earlier
	OutcomeAsk      Outcome = 5 // the caller must look the operation up, and the row has the question
	OutcomeAskOrder Outcome = 6 // likewise, for the order of a payment

	// Refusals. A refused reserve can still change the table; see the package comment.
	OutcomeInProgress       Outcome = 10
	OutcomeConflict         Outcome = 11
	OutcomeUnknown          Outcome = 12
	OutcomeKeyExpired       Outcome = 13
	OutcomeStaleToken       Outcome = 14
	OutcomeAlreadyCompleted Outcome = 15
	OutcomeKeyNotFound      Outcome = 16
	OutcomeQuota            Outcome = 17
	OutcomeLate             Outcome = 18 // the caller had given up before the command reached the log
	OutcomeOlderConflict    Outcome = 19 // like OutcomeConflict, but the request may be a correct retry
	OutcomeRouteChanged     Outcome = 20 // the reserve's route is not active
	OutcomeOldGateway       Outcome = 21 // the reserve has no digest, but a change of its route was accepted
	OutcomeNoSuchRoute      Outcome = 22
	OutcomeTooManyRoutes    Outcome = 23
	OutcomeLookingUp        Outcome = 24 // someone else has the question
	OutcomeGap              Outcome = 25 // the last lookup of an unused key failed, or came too early
	OutcomeStepUnknown      Outcome = 26 // Result.Row is the step that stops the operation
	OutcomeStepRunning      Outcome = 27 // likewise
	OutcomeNoSuchStep       Outcome = 28 // the key is not that of the step, or the operation was reserved without steps
	OutcomeTooManySteps     Outcome = 29
	OutcomeHasSteps         Outcome = 30 // the operation cannot be released
	OutcomeStepSkipped      Outcome = 31 // the operation has continued without the step
	// Refusals of a guard. Result.Row is the other record, and its Subject has only that guard, as OncePer.
	OutcomeGuardRunning Outcome = 32
	OutcomeGuardUnknown Outcome = 33
	OutcomeGuardDone    Outcome = 34

	OutcomeBlocksNothing Outcome = 35 // no guard counts the record, so there is nothing to allow

	// Refusals of an order. Callers get the error code of a guard; see ofGuard.
	OutcomeOrderPaid      Outcome = 36 // the answer is paid, or has completed the key earlier
	OutcomeOrderDisagrees Outcome = 37 // the only member of Result.Row is a stored success that the answer contradicts
	OutcomeOrderPending   Outcome = 38 // the answer is pending, unknown, or denied
	OutcomeOrderGap       Outcome = 39 // the question was asked before the GapQuietAt of Result.Row

	// Refusals for named operations. The first three are stored in Named.Canceled.
	OutcomeCanceledAsPaid Outcome = 40
	OutcomeCanceledForKey Outcome = 41
	OutcomeCanceledByAge  Outcome = 42
	OutcomeNoPayment      Outcome = 43 // the step cannot be the payment of its operation
	OutcomeNotResumable   Outcome = 44

	OutcomeRemembered Outcome = 45 // the request has no record; the CompletedAt of Result.Row is the start of its day

	OutcomeNotUnconfirmed Outcome = 46 // there is nothing to check
)

var outcomeNames = map[Outcome]string{
	OutcomeReserved:         "reserved",
	OutcomeRepeated:         "repeated",
	OutcomeReplayed:         "replayed",
	OutcomeDone:             "done",
	OutcomeInProgress:       "request_in_progress",
	OutcomeConflict:         "idempotency_conflict",
	OutcomeUnknown:          "outcome_unknown",
	OutcomeKeyExpired:       "key_expired",
	OutcomeStaleToken:       "stale_token",
	OutcomeAlreadyCompleted: "already_completed",
	OutcomeKeyNotFound:      "key_not_found",
	OutcomeQuota:            "quota_exceeded",
	OutcomeLate:             "late",
	OutcomeOlderConflict:    "older_conflict",
	OutcomeRouteChanged:     "route_changed",
	OutcomeOldGateway:       "old_gateway",
	OutcomeNoSuchRoute:      "no_such_route",
	OutcomeTooManyRoutes:    "too_many_routes",
	OutcomeAsk:              "lookup",
	OutcomeLookingUp:        "looking_up",
	OutcomeGap:              "gap",
	OutcomeStepUnknown:      "step_unknown",
	OutcomeStepRunning:      "step_running",
	OutcomeNoSuchStep:       "no_such_step",
	OutcomeTooManySteps:     "too_many_steps",
	OutcomeHasSteps:         "has_steps",
	OutcomeStepSkipped:      "step_not_executed",
	OutcomeGuardRunning:     "guard_in_progress",
	OutcomeGuardUnknown:     "guard_outcome_unknown",
	OutcomeGuardDone:        "guard_already_done",
	OutcomeBlocksNothing:    "blocks_nothing",
	OutcomeAskOrder:         "order_lookup",
	OutcomeOrderPaid:        "order_paid",
	OutcomeOrderDisagrees:   "order_disagrees",
	OutcomeOrderPending:     "order_pending",
	OutcomeOrderGap:         "order_gap",
	OutcomeCanceledAsPaid:   "canceled_as_paid",
	OutcomeCanceledForKey:   "canceled_for_key",
	OutcomeCanceledByAge:    "canceled_by_age",
	OutcomeNoPayment:        "no_payment",
	OutcomeNotResumable:     "not_resumable",
	OutcomeRemembered:       "remembered",
	OutcomeNotUnconfirmed:   "not_unconfirmed",
}

// String returns the outcome's name. For most refusals, it is the problem code.
func (o Outcome) String() string {
	if name, ok := outcomeNames[o]; ok {
		return name
	}
	return fmt.Sprintf("outcome(%d)", uint32(o))
}

// heldResponses counts the bytes of stored responses in the results of one entry.
// Retries are small, so one entry can ask for a thousand responses.
type heldResponses int

// limit counts a result. Past the limit, it drops a large response, and tells the caller of a replay to try again.
func (h *heldResponses) limit(r Result) Result {
	const large, maxHeld = 4 << 10, 4 << 20
	switch {
	case r.Row == nil || len(r.Row.Response) <= large:
	case *h < maxHeld:
		*h += heldResponses(len(r.Row.Response))
	case r.Outcome == OutcomeReplayed:
		return Result{Outcome: OutcomeLate, Now: r.Now}
	default:
		r.Row = new(*r.Row)
		r.Row.Response = nil
	}
	return r
}

// Nodes send each other the details of a result only as a Row. These functions return one for the outcomes that have no record.

func resultWithID(id onced.ID) *Row {
	return &Row{Phase: PhaseFree, Extra: &Extra{Members: []onced.ID{id}}}
}

func resultWithQuietAt(at int64) *Row { return &Row{Phase: PhaseFree, GapQuietAt: at, Extra: &Extra{}} }

func resultWithDay(day stored.Day) *Row {
	return &Row{Phase: PhaseFree, CompletedAt: int64(day.Start()), Extra: &Extra{}}
}

func resultWithQuestion(token uint64, timeout int64) *Row {
	return &Row{Phase: PhaseFree, Timeout: timeout, Extra: &Extra{Asked: Asked{Token: token}}}
}

// EncodeResult returns r as a message for another node. It includes the stored response only in a
// replay, because no other result needs it. A new reservation has no labels, which its caller knows.
func EncodeResult(r Result) *command.Result {
	m := &command.Result{Outcome: uint32(r.Outcome), NowMs: r.Now, Values: r.Values}
	if r.Row != nil {
		row := *r.Row
		if r.Outcome != OutcomeReplayed {
			row.Response = nil
		}
		if r.Outcome == OutcomeReserved && row.subject() != nil {
			row.edit().Subject = nil
		}
		if r.Outcome != OutcomeAsk && row.named() != nil {
			row.editNamed().Input = ""
		}
		m.Row = row.Append(nil)
	}
	return m
}

// DecodeResult is the inverse of EncodeResult.
func DecodeResult(m *command.Result) (Result, error) {
	r := Result{Outcome: Outcome(m.GetOutcome()), Now: m.GetNowMs(), Values: m.GetValues()}
	if len(m.GetRow()) == 0 {
		return r, nil
	}
	var err error
	r.Row, err = DecodeRow(m.GetRow())
	return r, err
}

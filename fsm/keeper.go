package fsm

import (
	"cmp"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// This file converts the requests of a onced.Keeper to commands, and the results back.

// ReserveCommand returns the command for a reserve. r must have an owner, and its defaults must be set.
func ReserveCommand(r onced.ReserveRequest) *command.Command {
	c := &command.Reserve{
		Id:           idMessage(r.ID),
		Fingerprint:  []byte(r.Fingerprint),
		Owner:        r.Owner,
		LeaseMs:      r.Lease.Milliseconds(),
		RetentionMs:  r.Retention.Milliseconds(),
		TombstoneMs:  r.Tombstone.Milliseconds(),
		Retry:        r.OnLapse == onced.Retry,
		Takeover:     uint64(r.Takeover),
		MaxKeys:      r.MaxKeys,
		Route:        r.Route,
		Request:      r.Request,
		Service:      r.Service,
		TimeoutMs:    r.Timeout.Milliseconds(),
		ProbeAfterMs: r.ProbeAfter.Milliseconds(),
		RouteDigest:  r.RouteDigest,
		Steps:        r.Steps,
		Subject:      subjectMessage(r.Subject),
	}
	c.ObserveGuards = r.ObserveGuards && r.Subject.IsGuarded()
	if l := r.Lookup; l != nil {
		c.Lookup = &command.Lookup{Name: l.Name, Account: l.Account, ByAccount: l.ByAccount, Caller: l.Caller}
	}
	if p := r.Pays; p != nil {
		c.Pays = &command.Payment{Probes: p.Probes, Token: uint64(p.Answer.Token), Status: string(p.Answer.Status)}
	}
	if r.Pays != nil && r.Step != nil {
		c.Pays.WithinMs = cmp.Or(r.Pays.Within.Milliseconds(), defaultPayWithin)
	}
	if o := r.Operation; o != nil {
		c.Operation = &command.Call{Name: o.Name, Resume: uint64(o.Resume)}
		if o.Resume == 0 {
			c.Operation.Account, c.Operation.Input, c.Operation.Caller = o.Account, o.Input, o.Caller
		}
	}
	if s := r.Step; s != nil {
		c.Step = &command.Step{Name: s.Name, Scope: s.Scope, Key: []byte(s.Key), Token: uint64(s.Token)}
	}
	return &command.Command{Kind: &command.Command_Reserve{Reserve: c}}
}

// CompleteCommand returns the command for a complete.
func CompleteCommand(r onced.CompleteRequest) *command.Command {
	return &command.Command{Kind: &command.Command_Complete{Complete: &command.Complete{
		Id:          idMessage(r.ID),
		Token:       uint64(r.Token),
		Response:    responseMessage(r.Response),
		RetentionMs: r.Retention.Milliseconds(),
		Reason:      r.Reason,
		ByLookup:    r.ByLookup,
		Stop:        r.Stop,
	}}}
}

// ReleaseCommand returns the command for a release by token or by owner.
func ReleaseCommand(r onced.ReleaseRequest) *command.Command {
	if r.Owner != "" {
		return CancelCommand(r.ID, r.Owner)
	}
	return &command.Command{Kind: &command.Command_Release{Release: &command.Release{
		Id: idMessage(r.ID), Token: uint64(r.Token), ByLookup: r.ByLookup,
	}}}
}

// CancelCommand returns the command that cancels an owner.
func CancelCommand(id onced.ID, owner string) *command.Command {
	return &command.Command{Kind: &command.Command_Cancel{Cancel: &command.Cancel{
		Id: idMessage(id), Owner: owner, RememberMs: CancelMemoryMs,
	}}}
}

// RenewCommand returns the command for a renew.
func RenewCommand(r onced.RenewRequest) *command.Command {
	return &command.Command{Kind: &command.Command_Renew{Renew: &command.Renew{
		Id:            idMessage(r.ID),
		Token:         uint64(r.Token),
		LeaseMs:       r.Lease.Milliseconds(),
		Checkpoint:    r.Checkpoint,
		SetCheckpoint: r.Checkpoint != nil,
	}}}
}

// ResolveCommand returns the command for a resolve. It has no effect unless the record has the token of r.
func ResolveCommand(r onced.ResolveRequest) *command.Command {
	decision := ResolveDecision(r.ID, r.Response != nil, r.Who, r.Reason)
	if r.Resume {
		decision.Action = admin.DecisionResumed
	}
	return &command.Command{Decision: decision, Kind: &command.Command_Resolve{Resolve: &command.Resolve{
		Id: idMessage(r.ID), ExpectedToken: uint64(r.Token), Response: responseMessage(r.Response), Force: r.Force, Resume: r.Resume,
	}}}
}

// ResolveDecision returns the decision of an operator who settles a record.
func ResolveDecision(id onced.ID, completed bool, who, reason string) *command.Decision {
	action := admin.DecisionReleased
	if completed {
		action = admin.DecisionCompleted
	}
	return &command.Decision{Id: idMessage(id), Action: action, Who: who, Reason: reason}
}

// ForgetCommand returns the command for a forget. It has no effect unless the record has the expected token.
func ForgetCommand(r onced.ForgetRequest, expected onced.Token) *command.Command {
	decision := &command.Decision{Id: idMessage(r.ID), Action: admin.DecisionDeleted, Who: r.Who, Reason: r.Reason}
	return &command.Command{Decision: decision, Kind: &command.Command_Forget{Forget: &command.Forget{
		Id: idMessage(r.ID), ExpectedToken: uint64(expected), Force: r.Force,
	}}}
}

// AllowCommand returns the command for an allow. It has no effect unless the record has the token of r.
func AllowCommand(r onced.AllowRequest) *command.Command {
	decision := &command.Decision{Id: idMessage(r.ID), Action: admin.DecisionAllowed, Who: r.Who, Reason: r.Reason}
	return &command.Command{Decision: decision, Kind: &command.Command_Allow{Allow: &command.Allow{
		Id: idMessage(r.ID), ExpectedToken: uint64(r.Token),
	}}}
}

func idMessage(id onced.ID) *command.ID {
	return &command.ID{Tenant: id.Tenant, Scope: id.Scope, Key: []byte(id.Key)}
}

func recordID(id *command.ID) onced.ID {
	return onced.ID{Tenant: id.GetTenant(), Scope: id.GetScope(), Key: onced.Key(id.GetKey())}
}

func responseMessage(r *onced.Response) *command.Response {
	if r == nil {
		return nil
	}
	m := &command.Response{Status: int32(r.Status), Body: r.Body, BodyOmitted: r.BodyOmitted, Reference: r.Reference}
	for _, h := range r.Headers {
		m.Headers = append(m.Headers, &command.Header{Name: []byte(h.Name), Value: []byte(h.Value)})
	}
	return m
}

// ReserveResult returns the result of a reserve.
func ReserveResult(id onced.ID, r Result) (onced.ReserveResult, error) {
	switch r.Outcome {
	case OutcomeReserved, OutcomeRepeated:
		granted := onced.ReserveResult{Repeated: r.Outcome == OutcomeRepeated, Record: RecordOf(id, r.Row, r.Now)}
		if r.Row.extra().Resumable {
			granted.StepSeed = stored.StepSeed(id, r.Row.Fingerprint)
		}
		return granted, nil
	case OutcomeAsk, OutcomeAskOrder:
		q := QuestionOf(id, r.Row)
		if r.Outcome == OutcomeAskOrder { // All accounts share the row of an order, so nothing else in it is for the caller.
			q = onced.Question{ID: id, Token: q.Token, Within: q.Within, Order: true}
		}
		return onced.ReserveResult{Question: &q}, nil
	case OutcomeInProgress, OutcomeUnknown:
		if r.Row.named() != nil && !r.Row.IsErased() {
			return onced.ReserveResult{}, pendingProblem(RecordOf(id, r.Row, r.Now))
		}
	case OutcomeReplayed:
		record, err := RecordWithResponse(id, r.Row, r.Now)
		if err != nil {
			return onced.ReserveResult{}, onced.AsProblem(err)
		}
		return onced.ReserveResult{Replayed: true, Record: record}, nil
	}
	return onced.ReserveResult{}, ProblemOf(id, r)
}

// RecordResult returns the result of any other command: the record without its response.
func RecordResult(id onced.ID, r Result) (onced.Record, error) {
	if r.Outcome == OutcomeDone {
		return RecordOf(id, r.Row, r.Now), nil
	}
	return onced.Record{}, ProblemOf(id, r)
}

// RecordOf returns the row as a record at the given time, without its response. r can be nil.
func RecordOf(id onced.ID, r *Row, now int64) onced.Record {
	record := onced.Record{ID: id, State: r.StateAt(now)}
	if record.State == onced.StateAbsent {
		return record
	}
	record.Fingerprint, record.Attempt = r.Fingerprint, r.Attempt
	record.Token, record.Owner = onced.Token(r.Token), r.Owner
	if r.Retry {
		record.OnLapse = onced.Retry
	}
	record.Lease, record.Retention, record.Tombstone = duration(r.Lease), duration(r.Retention), duration(r.Tombstone)
	record.CreatedAt = onced.Instant(r.CreatedAt)
	record.Route, record.Request, record.Service = r.Route, r.Request, r.Service
	record.Timeout, record.ProbeAfter = duration(r.Timeout), duration(r.ProbeAfter)
	record.Checkpoint, record.Imported = r.Checkpoint, r.Imported
	if r.Settled() {
		record.CompletedAt, record.ExpiresAt = onced.Instant(r.CompletedAt), onced.Instant(r.ExpiresAt())
	} else {
		record.LeaseExpiresAt, record.ReportedUnknownAt = onced.Instant(r.LeaseUntil), onced.Instant(r.ReportedUnknownAt)
		record.GapQuietAt = onced.Instant(r.GapQuietAt)
	}
	if record.State == onced.StateUnknown {
		record.UnknownReason, record.RouteDigest = unknownReason(r), r.Digest
	}
	if e := r.Extra; e != nil {
		record.Lookup, record.Step, record.Steps = e.Lookup, e.Step, r.stepNames(now)
		record.Unfinished, record.Attempts = r.Unfinished(now), r.AttemptsAt(now)
		record.Subject, record.Declined, record.Allowed = e.Subject, e.Standing.Declined, e.Standing.Allowed
		record.OrderStatus, record.Operation = r.orderStatus(), r.progress(now)
		record.Unconfirmed = r.IsUnconfirmed() && record.State == onced.StateCompleted
		if r.IsKept() {
			record.ExpiresAt = 0
		}
		if r.IsErased() {
			record.ErasedAt, record.Fingerprint = onced.Instant(e.ErasedAt), ""
		}
		if e.Standing.Overrode != 0 {
			record.WouldRefuse = onced.Code(e.Standing.Overrode.String())
		}
		if e.Step != nil && r.Settled() {
			record.ExpiresAt = onced.Instant(e.EndsAt)
		}
	}
	return record
}

// unknownReason explains why the outcome of an unknown row is unknown.
func unknownReason(r *Row) string {
	switch {
	case r.UnknownReason != "":
		return r.UnknownReason
	case r.Imported && (r.named() == nil || !r.named().Resumed):
		return "the operation was in progress when its key was imported"
	case r.ReportedUnknownAt != 0:
		return "the caller gave no reason"
	}
	return "the lease ended before the gateway or client that ran the operation reported the outcome"
}

// RecordWithResponse is like RecordOf, but includes the response of a completed record.
func RecordWithResponse(id onced.ID, r *Row, now int64) (record onced.Record, err error) {
	record = RecordOf(id, r, now)
	if record.State == onced.StateCompleted {
		record.Response, err = DecodeResponse(r.Response)
	}
	return record, err
}

func duration(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }

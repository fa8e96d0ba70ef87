package onced

import (
	"context"
	"net/http"
	"strings"
	"time"
)

// Guards lets an operator make an exception to a guard.
type Guards interface {
	// Allow makes the guards of a completed or expired record ignore it, so that another key can run. The record still
	// replays. It is safe to repeat.
	//
	// Problems: CodeKeyNotFound, CodeRequestInProgress, CodeOutcomeUnknown, CodeStaleToken, and CodeInvalidRequest if the
	// record blocks no other key.
	Allow(ctx context.Context, r AllowRequest) (Record, error)
}

// AllowRequest contains the arguments of Guards.Allow.
type AllowRequest struct {
	ID
	Token  Token  // change the record only if it still has this token; 0 = the current one
	Who    string // see ResolveRequest
	Reason string // for the history and the audit log
}

// Validate returns a problem if an argument is invalid.
func (r AllowRequest) Validate() error {
	if strings.TrimSpace(r.Reason) == "" {
		return Problemf(CodeInvalidRequest, `the field "reason" is missing; it explains the change in the history`)
	}
	return firstError(checkID(r.ID), checkToken("token", r.Token, true), checkWhy(r.Who, r.Reason))
}

// A stored response can have a header that tells guards whether the operation had an effect, whatever its status.
const (
	OutcomeHeader   = "Onced-Outcome"
	OutcomeExecuted = "executed" // it had an effect
	OutcomeDeclined = "declined" // it ran, but had none
)

// Mark returns the response's line of OutcomeHeader, in any case. Several lines, or another value than OutcomeDeclined, count as
// OutcomeExecuted.
func (r *Response) Mark() (mark Header, ok bool) {
	for _, h := range r.Headers {
		switch {
		case len(h.Name) != len(OutcomeHeader) || !strings.EqualFold(h.Name, OutcomeHeader):
		case ok || h.Value != OutcomeDeclined:
			return Header{OutcomeHeader, OutcomeExecuted}, true
		default:
			mark, ok = Header{OutcomeHeader, OutcomeDeclined}, true
		}
	}
	return mark, ok
}

// Declines reports whether the response says that its attempt had no effect. A proxy can send 408 while the service is
// still working.
func (r *Response) Declines() bool {
	if mark, ok := r.Mark(); ok {
		return mark.Value == OutcomeDeclined
	}
	return r.Status/100 == 4 && r.Status != http.StatusRequestTimeout
}

// IsGuard reports whether c is the refusal of a guard.
func (c Code) IsGuard() bool {
	return c == CodeGuardInProgress || c == CodeGuardUnknown || c == CodeGuardDone
}

// GuardProblem returns the refusal of a guard whose label has this name. Its detail is suitable for the caller's customers.
// For CodeGuardUnknown, call [Problem.AdviseGuard] afterward.
func GuardProblem(code Code, label string) *Problem {
	p := &Problem{Code: code, Detail: "Another request for the same " + label}
	switch code {
	case CodeGuardInProgress:
		p.Detail, p.RetryAfter = p.Detail+" is still running. This one was not started."+guardWait, time.Second
	case CodeGuardUnknown:
		p.Detail += " may have taken effect. This one was not started."
	default:
		p.Detail += " has already been processed. This one was not started. Do not send it again, even with a new key."
	}
	return p
}

const (
	guardWait = " Send it again in a moment."
	guardStop = " Do not send it again until that has been checked."
)

// AdviseGuard is like AdviseUnknown, for a CodeGuardUnknown problem.
func (p *Problem) AdviseGuard(age, left time.Duration) {
	detail := strings.TrimSuffix(strings.TrimSuffix(p.Detail, guardWait), guardStop)
	p.AdviseUnknown(age, left)
	if p.Detail = detail + guardStop; left > 0 {
		p.Detail = detail + guardWait
	}
}

// Blocks reports whether a guard refuses other keys because of the record. After its completion, only OncePer does.
func (r *Record) Blocks() bool {
	if r.State == StateCompleted || r.State == StateExpired {
		return r.Subject != nil && r.Subject.OncePer != Guard{} && !r.Declined && !r.Allowed
	}
	return r.State != StateAbsent && r.Subject.IsGuarded()
}

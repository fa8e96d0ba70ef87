package onced

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"
)

// Code identifies a kind of problem. It is the "code" member of an error's JSON.
type Code string

// The problem codes (spec §5.12).
const (
	CodeKeyRequired         Code = "idempotency_key_required"
	CodeKeyInvalid          Code = "idempotency_key_invalid"
	CodeInvalidRequest      Code = "invalid_request"
	CodeUnauthenticated     Code = "unauthenticated"
	CodeForbidden           Code = "forbidden"
	CodeKeyNotFound         Code = "key_not_found"
	CodeRequestInProgress   Code = "request_in_progress"
	CodeConflict            Code = "idempotency_conflict"
	CodeOutcomeUnknown      Code = "outcome_unknown"
	CodeKeyExpired          Code = "key_expired"
	CodeStaleToken          Code = "stale_token"
	CodeAlreadyCompleted    Code = "already_completed"
	CodeResponseTooLarge    Code = "response_too_large"
	CodeRequestTooLarge     Code = "request_too_large"
	CodeRateLimited         Code = "rate_limited"
	CodeQuotaExceeded       Code = "quota_exceeded"
	CodeResponseNotKept     Code = "response_not_kept"
	CodeUpstreamUnavailable Code = "upstream_unavailable"
	CodeUnavailable         Code = "unavailable"
	CodeRouteChanged        Code = "route_changed"
	CodeStepNotExecuted     Code = "step_not_executed"
	CodeGuardInProgress     Code = "guard_in_progress"
	CodeGuardUnknown        Code = "guard_outcome_unknown"
	CodeGuardDone           Code = "guard_already_done"
	CodePending             Code = "operation_pending"
	CodePaymentCanceled     Code = "payment_canceled"
)

// Advice tells the caller what to do after a problem. It is the "retry" member of an error's JSON.
type Advice string

const (
	RetryFix     Advice = "fix"      // correct the request
	RetrySameKey Advice = "same_key" // send the same request with the same key again, after RetryAfter
	RetryStop    Advice = "stop"     // do not send the request again until someone has checked what happened
)

// CodeInfo describes a problem code.
type CodeInfo struct {
	Code   Code
	Status int    // the HTTP status; some contracts of the gateway use others
	Retry  Advice // a Problem can have different advice
	Title  string // a human-readable summary
}

// Codes describes all problem codes. It must not be modified.
var Codes = []CodeInfo{
	{CodeKeyRequired, 400, RetryFix, "An idempotency key is required"},
	{CodeKeyInvalid, 400, RetryFix, "The idempotency key is invalid"},
	{CodeInvalidRequest, 400, RetryFix, "The request is invalid"},
	{CodeUnauthenticated, 401, RetryFix, "The credentials are missing or unknown"},
	{CodeForbidden, 403, RetryFix, "The credentials do not allow this request"},
	{CodeKeyNotFound, 404, RetryFix, "The key has no record"},
	{CodeRequestInProgress, 409, RetrySameKey, "The first request with this key is still running"},
	{CodeConflict, 409, RetryFix, "The key was used for a different request"},
	{CodeOutcomeUnknown, 409, RetrySameKey, "The operation may have happened"},
	{CodeKeyExpired, 409, RetryStop, "The key has expired"},
	{CodeStaleToken, 409, RetryStop, "The caller no longer holds the reservation"},
	{CodeAlreadyCompleted, 409, RetryStop, "The record is already completed"},
	{CodeResponseTooLarge, 413, RetryFix, "The response is too large to store"},
	{CodeRequestTooLarge, 413, RetryFix, "The request is too large"},
	{CodeRateLimited, 429, RetrySameKey, "Too many requests"},
	{CodeQuotaExceeded, 429, RetrySameKey, "Too many idempotency keys are in use"},
	{CodeResponseNotKept, 409, RetryStop, "The operation is done, but its response was not kept"},
	{CodeUpstreamUnavailable, 503, RetrySameKey, "The service behind the gateway cannot be reached"},
	{CodeUnavailable, 503, RetrySameKey, "onced is temporarily unavailable"},
	{CodeRouteChanged, 409, RetrySameKey, "The settings of the gateway's route could hide live keys"},
	{CodeStepNotExecuted, 409, RetryStop, "The operation has continued without this step"},
	{CodeGuardInProgress, 409, RetrySameKey, "Another request for the same thing is still running"},
	{CodeGuardUnknown, 409, RetrySameKey, "Another request for the same thing may have taken effect"},
	{CodeGuardDone, 409, RetryStop, "Another request for the same thing has already been processed"},
	{CodePending, 409, RetrySameKey, "The request is stored, but its operation has not ended yet"},
	{CodePaymentCanceled, 409, RetryStop, "The operation was interrupted, and will not make its payment"},
}

// Info returns the description of c. If c is unknown, it returns that of CodeUnavailable.
func (c Code) Info() CodeInfo {
	for _, info := range Codes {
		if info.Code == c {
			return info
		}
	}
	return CodeUnavailable.Info()
}

// Problem is the error type of a [Keeper].
type Problem struct {
	Code       Code
	Detail     string        // a human-readable explanation
	Retry      Advice        // replaces the advice of the code; "" = no change
	RetryAfter time.Duration // when to send the request again; 0 = unspecified
	Record     *Record       // the record that caused the problem, without its response; can be nil

	// Refused is set with CodeUnavailable if onced has turned a new key away without trying to reserve it (spec §3.8). It is
	// "overload", "disk", "no_leader", or "tables_differ". Later releases can add reasons.
	Refused string
}

// Problemf returns a Problem with a formatted detail.
func Problemf(code Code, format string, args ...any) *Problem {
	return &Problem{Code: code, Detail: fmt.Sprintf(format, args...)}
}

// Error returns the code and the detail.
func (p *Problem) Error() string { return string(p.Code) + ": " + p.Detail }

// Is reports whether target is a Problem with the same code and no detail. It supports calls such as
// errors.Is(err, &Problem{Code: CodeStaleToken}).
func (p *Problem) Is(target error) bool {
	other, ok := target.(*Problem)
	return ok && other.Code == p.Code && other.Detail == ""
}

// Advice returns what the caller should do.
func (p *Problem) Advice() Advice { return cmp.Or(p.Retry, p.Code.Info().Retry) }

// Limits of the pause between two requests while the outcome is unknown.
const (
	minUnknownPause = time.Second
	maxUnknownPause = 10 * time.Second
)

// AdviseUnknown sets the advice and the detail of a CodeOutcomeUnknown problem. age is how long the outcome has been
// unknown. left is how much longer it may be settled automatically. If left is not positive, the caller must stop.
// The detail is suitable for the caller's customers.
func (p *Problem) AdviseUnknown(age, left time.Duration) {
	p.Retry, p.RetryAfter = RetryStop, 0
	p.Detail = "This operation may have happened. Do not repeat it until it has been checked."
	if left > 0 {
		p.Retry, p.RetryAfter = RetrySameKey, min(max(age/2, minUnknownPause), maxUnknownPause, left)
		p.Detail = "This operation may have happened. It does not run again until its outcome is known."
	}
}

// ConflictWith returns the problem for a request that uses the key of r, but differs from the request that first used
// it. The detail names the route of that request, but not its content, because another person may read it.
func ConflictWith(r Record) *Problem {
	first := ""
	if r.Route != "" {
		first = " (" + r.Route + ")"
		if method, _, ok := strings.Cut(r.Request, " "); ok && strings.HasPrefix(r.Route, "/") { // a route for several methods
			first = " (" + method + " " + r.Route + ")"
		}
	}
	return Problemf(CodeConflict, "the key was first used for a different request%s, which may have taken effect; "+
		"to get its result, repeat it unchanged; if this request is a separate operation, use a new key", first)
}

// RetryAfterSeconds returns RetryAfter in whole seconds, rounded up.
func (p *Problem) RetryAfterSeconds() int {
	if p.RetryAfter <= 0 {
		return 0
	}
	return int((p.RetryAfter + time.Second - 1) / time.Second)
}

// AsProblem returns the Problem that err wraps. Any other error becomes CodeUnavailable, because it
// does not say whether a write took effect.
func AsProblem(err error) *Problem {
	if p, ok := errors.AsType[*Problem](err); ok {
		return p
	}
	return &Problem{Code: CodeUnavailable, Detail: err.Error(), RetryAfter: time.Second}
}

// CodeOf returns the code of err, or "" if err is nil.
func CodeOf(err error) Code {
	if err == nil {
		return ""
	}
	return AsProblem(err).Code
}

// PendingProblem returns the error. stopped means that the operation waits for a person.
func PendingProblem(stopped bool) *Problem {
	if stopped {
		return &Problem{
			Code: CodePending, Retry: RetryStop,
			Detail: "The request is stored, and waits for a person. Do not send it again with a new key.",
		}
	}
	return &Problem{Code: CodePending, RetryAfter: time.Second, Detail: "The request is stored, and is being processed."}
}

// The values of onced.Problem.Refused.
const (
	RefusedOverload = "overload"
	RefusedDisk     = "disk"
	RefusedNoLeader = "no_leader" // It is the view of one node, so another one may accept the key.

	RefusedTablesDiffer = "tables_differ"
)

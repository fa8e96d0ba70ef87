package protect

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/onced/onced"
)

// Finder looks up the operation of a question in the service. It returns the operation's response, or ErrNotFound. Any
// other error settles nothing.
type Finder func(ctx context.Context, q onced.Question) (*onced.Response, error)

// ErrNotFound is the error of a Finder whose service does not know the operation.
var ErrNotFound = errors.New("the operation was not found")

// Answerer answers the questions of a cluster. The cluster decides whether an answer counts (spec §3.13).
type Answerer struct {
	Lookups onced.Lookups
	Find    Finder
	Timeout time.Duration // for sending an answer
	Log     *slog.Logger

	// FindOrder replaces Find for the questions about orders in the background. For Proof, see onced.Payment.
	FindOrder func(ctx context.Context, q onced.Question) (onced.OrderStatus, error)
	Proof     bool
}

// Answer looks up the operation of q, and reports the result. It logs failures, after which the cluster asks again.
func (a *Answerer) Answer(ctx context.Context, q onced.Question) {
	r, failure := a.lookUp(ctx, q)
	if ctx.Err() != nil {
		return
	}
	if r.Reason != "" {
		a.Log.Warn("the lookup did not settle the outcome", "tenant", q.Tenant, "key_digest", q.Digest(), "error", failure)
	}
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	_, err := a.Lookups.Answer(ctx, r)
	for refusesResponse(err) && r.Response != nil {
		a.Log.Error("the cluster rejected the response of a lookup; storing it without its body or headers", "error", err)
		r = AnswerTo(q, Ending{Response: r.Response}.shortened().Response, nil)
		_, err = a.Lookups.Answer(ctx, r)
	}
	if err != nil && onced.CodeOf(err) != onced.CodeStaleToken { // Otherwise, someone else was faster.
		a.Log.Warn("sending the result of a lookup failed", "tenant", q.Tenant, "key_digest", q.Digest(), "error", err)
	}
}

// lookUp returns the answer to q, and the error of the lookup.
func (a *Answerer) lookUp(ctx context.Context, q onced.Question) (onced.AnswerRequest, error) {
	if !q.Order {
		response, err := CallWithin(ctx, q.Within, func(ctx context.Context) (*onced.Response, error) { return a.Find(ctx, q) })
		return AnswerTo(q, response, err), err
	}
	status, err := CallWithin(ctx, q.Within, func(ctx context.Context) (onced.OrderStatus, error) { return a.FindOrder(ctx, q) })
	r := onced.AnswerRequest{ID: q.ID, Token: q.Token, OrderStatus: status, Proof: a.Proof}
	if err != nil {
		r.OrderStatus, r.Reason = onced.OrderUnknown, "the lookup of the order failed; see the log of the service"
	}
	return r, err
}

// AnswerTo returns the answer for the result of a Finder. Its reason omits the error, which can contain private data.
func AnswerTo(q onced.Question, response *onced.Response, err error) onced.AnswerRequest {
	r := onced.AnswerRequest{ID: q.ID, Token: q.Token}
	switch {
	case err == nil && response != nil:
		r.Response = response
	case errors.Is(err, ErrNotFound):
		r.NotExecuted = true
	case errors.Is(err, context.DeadlineExceeded):
		r.Reason = "the lookup did not end in time"
	default:
		r.Reason = "the lookup failed; see the log of the service"
	}
	return r
}

// unanswered returns the problem of an operation that stops after the question q.
func unanswered(q onced.Question) error {
	p := &onced.Problem{Code: onced.CodeOutcomeUnknown, Record: &onced.Record{ID: q.ID, State: onced.StateUnknown, Attempt: q.Attempt}}
	p.AdviseUnknown(0, time.Second)
	return p
}

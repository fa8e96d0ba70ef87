package onced

import (
	"cmp"
	"context"
	"time"
)

// Lookup says that the caller of a reserve can ask its service whether the operation has happened (spec §3.13).
type Lookup struct {
	Name      string `json:"name,omitzero"`       // of those who look the key up in the background; "" = nobody
	Account   string `json:"account,omitzero"`    // is handed back in each Question; can be ""
	ByAccount bool   `json:"by_account,omitzero"` // the lookup never finds the operation of another account
	// Caller is the tenant that the caller's token belongs to. Only such callers get the questions for Name. The HTTP API
	// sets it.
	Caller string `json:"-"`
}

// Limits of lookups.
const (
	MaxLookupName = 64      // bytes
	MaxAccount    = 1 << 10 // bytes
	MaxQuestions  = 100     // for one call of Lookups.Questions
)

// Question asks its receiver to look an operation up. It is not a reservation, so the operation must not run.
type Question struct {
	ID
	Token   Token  // of the question, not of an attempt
	Attempt uint32 // the attempt whose outcome is unknown; 0 for an unused key during a gap
	Account string // see Lookup
	Request string // see Record
	// Within is the time limit of the lookup. Soon after it, someone else can get a question for the key.
	Within time.Duration
	// Order means that the question is about the order of a Payment. If a reserve has got it, the next one carries the answer.
	Order bool
	// Input is set if the question offers a named operation. Instead of answering, its receiver reserves the key with Call.Resume.
	// With Order, it is that of the OrderLookup.
	Input string
}

// Lookups lets a service settle its own unknown outcomes.
type Lookups interface {
	// Questions returns the questions that are due for a lookup in the background.
	Questions(ctx context.Context, r QuestionsRequest) (QuestionsResult, error)

	// Answer reports what a lookup has found. The cluster decides whether that counts, so the caller must reserve the key
	// to find out. It is safe to repeat.
	//
	// Problem: CodeStaleToken, if the question is no longer the latest.
	Answer(ctx context.Context, r AnswerRequest) (Record, error)
}

// QuestionsRequest contains the arguments of Lookups.Questions.
type QuestionsRequest struct {
	Name  string // see Lookup
	Scope string
	Limit int // 0 = 8
	// Operations means that Name is that of a named operation, and requests those that are due for a resume.
	Operations bool
	// Order is the Name of a Payment. It requests questions about such orders, for the OrderLookup with Name, in all scopes.
	Order string
	// Key and Token replace Name for a gateway. They name the unknown attempt whose order it wants to look up.
	Key   Key
	Token Token

	// The HTTP API sets the other fields from the caller's token.
	Tenant      string
	AllAccounts bool   // also the records of other tenants, if their Lookup has an Account
	Caller      string // see Lookup
}

// QuestionsResult is the result of Lookups.Questions.
type QuestionsResult struct {
	Questions []Question
	PollAfter time.Duration // when to call again
}

// AnswerRequest contains the arguments of Lookups.Answer. Without a Response or NotExecuted, the lookup could not tell.
type AnswerRequest struct {
	ID
	Token       Token     // of the Question
	Response    *Response // the operation has happened, and this is its result
	NotExecuted bool      // the service does not know the operation
	Reason      string    // why the lookup could not tell; can be ""

	// OrderStatus replaces the three fields above if the Question is about an order. For Proof, see Payment.
	OrderStatus OrderStatus
	Proof       bool
}

// Validate returns a problem if an argument is invalid.
func (r QuestionsRequest) Validate() error {
	if r.Limit < 0 || r.Limit > MaxQuestions {
		return Problemf(CodeInvalidRequest, "limit is %d; expected 1 to %d", r.Limit, MaxQuestions)
	}
	if r.Order == "" && r.Key != "" {
		return Problemf(CodeInvalidRequest, `"key" requires "order"`)
	}
	if r.Key != "" {
		return cmp.Or(CheckScope(r.Scope), CheckToken("token", r.Token, false))
	}
	return cmp.Or(CheckLookupName(r.Name), CheckScope(r.Scope))
}

// Validate returns a problem if an argument is invalid.
func (r AnswerRequest) Validate() error {
	if r.OrderStatus != "" {
		return cmp.Or(CheckID(r.ID), CheckToken("token", r.Token, false), r.OrderStatus.check())
	}
	if r.NotExecuted && r.Response != nil {
		return Problemf(CodeInvalidRequest, `an answer cannot have a "response" and "outcome":"not_executed"`)
	}
	return cmp.Or(CheckID(r.ID), CheckToken("token", r.Token, false), r.Response.Validate(), CheckText("reason", r.Reason, MaxReason))
}

// CheckLookupName returns a CodeInvalidRequest problem unless name can be the Name of a Lookup.
func CheckLookupName(name string) error {
	return checkName("the name of the lookup", name, MaxLookupName)
}

// validateLookup checks the Lookup of a reserve.
func (r ReserveRequest) validateLookup() error {
	switch l := r.Lookup; {
	case l == nil:
		return nil
	case r.Timeout < time.Millisecond:
		return Problemf(CodeInvalidRequest, `"lookup" requires "timeout", the longest time until the operation has taken effect; `+
			`before that, "not found" can mean "not yet"`)
	case r.OnLapse == Retry || r.Steps:
		return Problemf(CodeInvalidRequest, `"lookup" cannot be used with "on_lapse":"retry" or "steps", which run the operation again without asking`)
	case l.Name == "":
		return CheckText("account", l.Account, MaxAccount)
	default:
		return cmp.Or(CheckLookupName(l.Name), CheckText("account", l.Account, MaxAccount))
	}
}

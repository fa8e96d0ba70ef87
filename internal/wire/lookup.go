package wire

import (
	"errors"
	"time"

	"github.com/onced/onced"
)

// LookupHeader is "true" in a complete or a release with ByLookup. Like RouteHeader, it is not part of the body.
const LookupHeader = "Onced-Lookup"

type questionBody struct {
	Tenant  string   `json:"tenant"`
	Scope   string   `json:"scope"`
	Key     string   `json:"key"`
	Token   token    `json:"token"`
	Attempt uint32   `json:"attempt"`
	Account string   `json:"account,omitzero"`
	Request string   `json:"request,omitzero"`
	Within  duration `json:"within"`
	Order   bool     `json:"order,omitzero"`
	Input   string   `json:"input,omitzero"`
}

func newQuestion(q onced.Question) questionBody {
	return questionBody{q.Tenant, q.Scope, string(q.Key), token(q.Token), q.Attempt, q.Account, q.Request, duration(q.Within), q.Order, q.Input}
}

func (b questionBody) question() onced.Question {
	return onced.Question{ID: onced.ID{Tenant: b.Tenant, Scope: b.Scope, Key: onced.Key(b.Key)}, Token: onced.Token(b.Token),
		Attempt: b.Attempt, Account: b.Account, Request: b.Request, Within: time.Duration(b.Within), Order: b.Order, Input: b.Input}
}

type questionsBody struct {
	Name       string `json:"name,omitzero"`
	Scope      string `json:"scope"`
	Limit      int    `json:"limit,omitzero"`
	Operations bool   `json:"operations,omitzero"`
	Order      string `json:"order,omitzero"`
	Key        string `json:"key,omitzero"`
	Token      token  `json:"token,omitzero"`
}

// EncodeQuestions returns the body of POST /v1/lookups.
func EncodeQuestions(r onced.QuestionsRequest) []byte {
	return encode(questionsBody{r.Name, r.Scope, r.Limit, r.Operations, r.Order, string(r.Key), token(r.Token)})
}

// DecodeQuestions decodes the body of POST /v1/lookups.
func DecodeQuestions(data []byte) (onced.QuestionsRequest, error) {
	var b questionsBody
	if err := decodeRequest(data, &b); err != nil {
		return onced.QuestionsRequest{}, err
	}
	r := onced.QuestionsRequest{
		Name: b.Name, Scope: b.Scope, Limit: b.Limit, Operations: b.Operations,
		Order: b.Order, Key: onced.Key(b.Key), Token: onced.Token(b.Token),
	}
	return r, r.Validate()
}

type questionsResult struct {
	Questions []questionBody `json:"questions"`
	PollAfter *duration      `json:"poll_after"`
}

// EncodeQuestionsResult returns the response to POST /v1/lookups.
func EncodeQuestionsResult(r onced.QuestionsResult) []byte {
	b := questionsResult{PollAfter: new(duration(r.PollAfter))}
	for _, q := range r.Questions {
		b.Questions = append(b.Questions, newQuestion(q))
	}
	return encode(b)
}

// DecodeQuestionsResult decodes the response to POST /v1/lookups.
func DecodeQuestionsResult(data []byte) (onced.QuestionsResult, error) {
	var b questionsResult
	if err := decodeResponse(data, &b); err != nil {
		return onced.QuestionsResult{}, err
	}
	if b.PollAfter == nil {
		return onced.QuestionsResult{}, errors.New("the response is not a list of questions")
	}
	r := onced.QuestionsResult{PollAfter: time.Duration(*b.PollAfter)}
	for _, q := range b.Questions {
		r.Questions = append(r.Questions, q.question())
	}
	return r, nil
}

type answerBody struct {
	Token    token         `json:"token"`
	Outcome  string        `json:"outcome,omitzero"`
	Response *responseBody `json:"response,omitzero"`
	Reason   string        `json:"reason,omitzero"`

	OrderStatus onced.OrderStatus `json:"order_status,omitzero"`
	Proof       bool              `json:"proof,omitzero"`
}

// EncodeAnswer returns the body of an answer call.
func EncodeAnswer(r onced.AnswerRequest) []byte {
	b := answerBody{token(r.Token), onced.AttemptUnknown, requestResponse(r.Response), r.Reason, r.OrderStatus, r.Proof}
	switch {
	case r.OrderStatus != "":
		b.Outcome = ""
	case r.Response != nil:
		b.Outcome = onced.AttemptExecuted
	case r.NotExecuted:
		b.Outcome = onced.AttemptNotExecuted
	}
	return encode(b)
}

// DecodeAnswer decodes the body of an answer call for id. As with DecodeComplete, the caller must check the size of the
// response body.
func DecodeAnswer(data []byte, id onced.ID) (onced.AnswerRequest, error) {
	var b answerBody
	if err := decodeRequest(data, &b); err != nil {
		return onced.AnswerRequest{}, err
	}
	response, err := b.Response.response()
	switch {
	case err != nil:
		return onced.AnswerRequest{}, err
	case b.OrderStatus != "" && b.Outcome != "":
		return onced.AnswerRequest{}, invalid(`an answer cannot have an "outcome" and an "order_status"`)
	case b.OrderStatus != "" && response == nil:
	case b.Outcome != onced.AttemptExecuted && b.Outcome != onced.AttemptNotExecuted && b.Outcome != onced.AttemptUnknown:
		return onced.AnswerRequest{}, invalid(`the outcome is %.40q; expected "executed", "not_executed", or "unknown"`, b.Outcome)
	case (b.Outcome == onced.AttemptExecuted) != (response != nil):
		return onced.AnswerRequest{}, invalid(`a "response" is required for the outcome "executed", and only for it`)
	}
	r := onced.AnswerRequest{ID: id, Token: onced.Token(b.Token), Response: response, NotExecuted: b.Outcome == onced.AttemptNotExecuted, Reason: b.Reason}
	r.OrderStatus, r.Proof = b.OrderStatus, b.Proof
	return r, r.Validate()
}

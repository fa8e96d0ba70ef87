package contract

import (
	"cmp"
	"encoding/json"
	"net/http"
	"strconv"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

// ProblemPath is the path below which the gateway explains its error codes. The type of each error refers to it.
const ProblemPath = "/.onced/problems/"

// Error is an error response of the gateway.
type Error struct {
	Problem        *onced.Problem
	Status         int // 0 means the contract's status for the code
	OriginalStatus int // for response_not_kept: the status of the response that is not available
}

// renderedError is an Error with the contract's status, code, and type.
type renderedError struct {
	Error
	code string
	kind string // the error's type; "" means that it depends on the status
}

// Status returns the status of an error response.
func (c *Contract) Status(e Error) int {
	if c.asksToRedeliver(e.Problem) {
		return http.StatusServiceUnavailable
	}
	info := e.Problem.Code.Info()
	return cmp.Or(e.Status, c.errors[info.Code].status, info.Status)
}

// redeliverAfter is the default Retry-After for webhooks. It applies, for example, while a key waits for an operator.
const redeliverAfter = time.Minute

// asksToRedeliver reports whether a sender of events must deliver its event again after a problem. Some senders stop
// at any 4xx, so only a problem that a later delivery would have too keeps its status.
func (c *Contract) asksToRedeliver(p *onced.Problem) bool {
	switch {
	case !c.Acknowledges, p.Code == onced.CodeKeyExpired, p.Code == onced.CodeGuardDone:
		return false
	case p.Code == onced.CodeConflict: // the other request may still free the key, for example because its signature is wrong
		return p.Record != nil && p.Record.State != onced.StateCompleted
	}
	return p.Advice() != onced.RetryFix
}

// Render returns the status, headers, and body of an error response. It leaves out the problem's record,
// because clients must not see its token.
func (c *Contract) Render(e Error) (status int, h http.Header, body []byte) {
	info := e.Problem.Code.Info()
	problem, form := *e.Problem, c.errors[info.Code]
	problem.Code, problem.Record = info.Code, nil
	if c.asksToRedeliver(e.Problem) {
		problem.Retry, problem.RetryAfter = onced.RetrySameKey, cmp.Or(problem.RetryAfter, redeliverAfter)
	}
	e.Problem, e.Status = &problem, c.Status(e)
	h = http.Header{"Cache-Control": {"no-store"}}
	if seconds := problem.RetryAfterSeconds(); seconds > 0 {
		h.Set("Retry-After", strconv.Itoa(seconds))
	}
	if c.retryHeader != "" {
		h[c.retryHeader] = []string{strconv.FormatBool(problem.Advice() == onced.RetrySameKey)}
	}
	body = c.writeError(h, renderedError{Error: e, code: cmp.Or(form.code, string(info.Code)), kind: form.kind})
	return e.Status, h, append(body, '\n')
}

// writeProblem writes application/problem+json (RFC 9457), as the HTTP API does.
func writeProblem(h http.Header, e renderedError) []byte {
	h.Set("Content-Type", wire.ProblemType)
	form := wire.ProblemForm{Path: ProblemPath, Status: e.Status, Code: e.code, OriginalStatus: e.OriginalStatus}
	return wire.EncodeProblem(e.Problem, form)
}

// writeLinkedProblem also links to the explanation in a header.
func writeLinkedProblem(h http.Header, e renderedError) []byte {
	linkExplanation(h, e)
	return writeProblem(h, e)
}

func linkExplanation(h http.Header, e renderedError) {
	h.Set("Link", "<"+ProblemPath+string(e.Problem.Code)+`>; rel="describedby"; type="text/html"`)
}

// The error types that Stripe's official clients distinguish.
const (
	stripeAPIError         = "api_error"
	stripeIdempotencyError = "idempotency_error"
	stripeInvalidRequest   = "invalid_request_error"
)

// stripeError is the member "error" of an error response in Stripe's format. Stripe's clients ignore members
// that they do not know.
type stripeError struct {
	Type     string       `json:"type"`
	Code     string       `json:"code"`
	Message  string       `json:"message"`
	DocURL   string       `json:"doc_url"`
	Retry    onced.Advice `json:"retry"`
	Original int          `json:"original_status,omitempty"`
}

func writeStripeError(h http.Header, e renderedError) []byte {
	kind := cmp.Or(e.kind, stripeInvalidRequest)
	if e.kind == "" && e.Status >= 500 {
		kind = stripeAPIError
	}
	h.Set("Content-Type", "application/json")
	body, _ := json.MarshalIndent(map[string]stripeError{"error": { // cannot fail
		Type: kind, Code: e.code, Message: e.Problem.Detail, DocURL: ProblemPath + string(e.Problem.Code),
		Retry: e.Problem.Advice(), Original: e.OriginalStatus,
	}}, "", "  ")
	return body
}

// The error types of the Agentic Commerce Protocol.
const (
	acpInvalidRequest     = "invalid_request"
	acpProcessingError    = "processing_error"
	acpServiceUnavailable = "service_unavailable"
)

// acpTooManyRequests is the code for a 429 in the closed list of the protocol's delegated payments.
const acpTooManyRequests = "too_many_requests"

// writeACPError writes an error of the Agentic Commerce Protocol. Its schema allows no other members, so the advice is
// missing. Clients can retry if there is a Retry-After header.
func writeACPError(h http.Header, e renderedError) []byte {
	kind := acpInvalidRequest
	switch {
	case e.kind != "":
		kind = e.kind
	case e.Status == http.StatusServiceUnavailable:
		kind = acpServiceUnavailable
	case e.Status >= 500:
		kind = acpProcessingError
	}
	linkExplanation(h, e)
	h.Set("Content-Type", "application/json")
	body, _ := json.Marshal(struct { // cannot fail
		Type    string `json:"type"`
		Code    string `json:"code"`
		Message string `json:"message"`
	}{kind, e.code, e.Problem.Detail})
	return body
}

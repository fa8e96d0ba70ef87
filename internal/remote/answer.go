package remote

import (
	"context"
	"net/http"
	"regexp"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/wire"
)

var _ onced.Lookups = (*Client)(nil)

// Questions implements onced.Lookups. The Client's token determines whose records are searched.
func (c *Client) Questions(ctx context.Context, r onced.QuestionsRequest) (onced.QuestionsResult, error) {
	tenant, err := c.tenantOf(r.Tenant)
	if err == nil {
		err = r.Validate()
	}
	if err != nil {
		return onced.QuestionsResult{}, err
	}
	q := &request{method: http.MethodPost, path: "/v1/lookups", tenant: tenant, body: wire.EncodeQuestions(r)}
	return doAndDecode(ctx, c, q, wire.DecodeQuestionsResult)
}

// Answer implements onced.Lookups.
func (c *Client) Answer(ctx context.Context, r onced.AnswerRequest) (onced.Record, error) {
	id, err := c.prepare(&r.ID, func() error { return r.Validate() })
	if err != nil {
		return onced.Record{}, err
	}
	q := newPost(id, "answer", wire.EncodeAnswer(r))
	q.op = ""
	return c.doRecord(ctx, q)
}

// markByLookup says that a lookup has caused the call, if it has. A batch cannot carry the header.
func (r *request) markByLookup(byLookup bool) {
	if byLookup {
		r.byLookup, r.op = true, ""
	}
}

var unknownField = regexp.MustCompile(`"(lookup|steps?|labels|once_per|one_at_a_time|observe_guards|pays|operation)" is unknown`)

// explainOldNode replaces the error of a node that does not know a field of a reserve, which would blame the request.
func explainOldNode(err error) error {
	if onced.CodeOf(err) != onced.CodeInvalidRequest {
		return err
	}
	if unknown := unknownField.FindString(onced.AsProblem(err).Detail); unknown != "" {
		return protect.NodeTooOld(unknown)
	}
	return err
}

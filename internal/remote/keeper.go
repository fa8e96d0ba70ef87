package remote

import (
	"cmp"
	"context"
	"crypto/rand"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/wire"
)

// Reserve implements onced.Keeper. If the call fails and the Client generated the owner, the Client cancels
// the owner in the background, so that no reservation remains. The call also fails if the lease may have
// expired before the Client received the reservation, because the operation must not start then (spec §3.3).
func (c *Client) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	id, err := c.prepare(&r.ID, func() error { return wire.ValidateReserve(r) })
	if err != nil {
		return onced.ReserveResult{}, err
	}
	generated := r.Owner == ""
	if generated {
		r.Owner = rand.Text() + r.OwnerSuffix
	}
	q := newPost(id, "reserve", nil)
	q.route, q.waitUntil = r.RouteDigest, time.Now().Add(r.Wait)
	q.begins = r.Step == nil
	if r.Wait == 0 {
		q.body = wire.EncodeReserve(r)
	} else {
		q.op = "" // A batch cannot wait.
		// If an answer were sent twice, the node would not pause before the next lookup.
		q.mayWithholdWait = r.Pays == nil || r.Pays.Answer.Token == 0
		q.prepare = func(wait time.Duration) (string, []byte) {
			r := r
			r.Wait = wait
			return q.path, wire.EncodeReserve(r)
		}
	}
	sent := time.Now()
	result, err := doAndDecode(ctx, c, q, func(body []byte) (onced.ReserveResult, error) {
		return wire.DecodeReserveResult(body, id)
	})
	uncertain := q.uncertain
	if result.Question != nil {
		return result, nil
	}
	if err == nil && protect.GrantedLate(result, sent, cmp.Or(r.Lease, onced.DefaultLease)) {
		result, uncertain = onced.ReserveResult{}, true
		detail := "the reservation's lease may have expired before the call ended"
		if r.Operation == nil { // Otherwise, another process may have resumed it.
			detail += "; nothing was started"
		}
		err = &onced.Problem{Code: onced.CodeUnavailable, Detail: detail, RetryAfter: time.Second}
	}
	if err != nil && uncertain && generated {
		c.cancelInBackground(id, r.Owner)
	}
	return result, explainOldNode(err)
}

// Complete implements onced.Keeper.
func (c *Client) Complete(ctx context.Context, r onced.CompleteRequest) (onced.Record, error) {
	id, err := c.prepare(&r.ID, func() error { return r.Validate() })
	if err != nil {
		return onced.Record{}, err
	}
	q := newPost(id, "complete", wire.EncodeComplete(r))
	q.markByLookup(r.ByLookup)
	return c.doRecord(ctx, q)
}

// Release implements onced.Keeper.
func (c *Client) Release(ctx context.Context, r onced.ReleaseRequest) error {
	id, err := c.prepare(&r.ID, func() error { return r.Validate() })
	if err != nil {
		return err
	}
	q := newPost(id, "release", wire.EncodeRelease(r))
	q.markByLookup(r.ByLookup)
	_, err = c.do(ctx, q)
	return err
}

// Renew implements onced.Keeper.
func (c *Client) Renew(ctx context.Context, r onced.RenewRequest) (onced.Record, error) {
	id, err := c.prepare(&r.ID, func() error { return r.Validate() })
	if err != nil {
		return onced.Record{}, err
	}
	until, err := doAndDecode(ctx, c, newPost(id, "renew", wire.EncodeRenew(r)), wire.DecodeRenewResult)
	if err != nil {
		return onced.Record{}, err
	}
	return onced.Record{ID: id, State: onced.StateInProgress, Token: r.Token, Lease: r.Lease, LeaseExpiresAt: until}, nil
}

// Resolve implements onced.Keeper.
func (c *Client) Resolve(ctx context.Context, r onced.ResolveRequest) (onced.Record, error) {
	id, err := c.prepare(&r.ID, func() error { return r.Validate() })
	if err != nil {
		return onced.Record{}, err
	}
	q := newPost(id, "resolve", wire.EncodeResolve(r))
	q.once, q.op = r.Token == 0, "" // Without a token, a second try could settle a later attempt.
	return c.doRecord(ctx, q)
}

// Forget implements onced.Keeper.
func (c *Client) Forget(ctx context.Context, r onced.ForgetRequest) error {
	id, err := c.prepare(&r.ID, nil)
	if err != nil {
		return err
	}
	query := url.Values{}
	if r.Force {
		query.Set("force", "true")
	}
	if r.Reason != "" {
		query.Set("reason", r.Reason)
	}
	_, err = c.do(ctx, &request{method: http.MethodDelete, path: keyPath(id, "", query), tenant: id.Tenant, once: true})
	return err
}

// Get implements onced.Keeper.
func (c *Client) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	id, err := c.prepare(&r.ID, nil)
	if err != nil {
		return onced.Record{}, err
	}
	if r.Wait < 0 || r.Wait > onced.MaxWait {
		return onced.Record{}, onced.Problemf(onced.CodeInvalidRequest, "wait is %s; expected 0s to %s", r.Wait, onced.MaxWait)
	}
	q := &request{method: http.MethodGet, tenant: id.Tenant, waitUntil: time.Now().Add(r.Wait)}
	q.prepare = func(wait time.Duration) (string, []byte) {
		query := url.Values{}
		if wait > 0 {
			query.Set("wait", wait.String())
		}
		if r.Stale {
			query.Set("stale", "true")
		}
		return keyPath(id, "", query), nil
	}
	return c.doRecord(ctx, q)
}

// List implements onced.Keeper.
func (c *Client) List(ctx context.Context, r onced.ListRequest) (onced.ListResult, error) {
	return c.list(ctx, "/v1/keys", r)
}

func (c *Client) list(ctx context.Context, path string, r onced.ListRequest) (onced.ListResult, error) {
	tenant, err := c.tenantOf(r.Tenant)
	if err != nil {
		return onced.ListResult{}, err
	}
	if r.AllTenants {
		tenant = ""
	}
	query := pageQuery(r.AllTenants, r.Limit, r.Cursor)
	if r.Exact {
		query.Set("exact", "true")
	}
	if r.Released {
		query.Set("released", "true")
	}
	if r.Unfinished {
		query.Set("unfinished", "true")
	}
	if r.Unconfirmed {
		query.Set("unconfirmed", "true")
	}
	for name, value := range map[string]string{
		"prefix": r.Prefix, "digest": r.Digest, "label": r.Label, "label_value": r.LabelValue, "account": r.Account,
	} {
		if value != "" {
			query.Set(name, value)
		}
	}
	if r.Scope != nil {
		query.Set("scope", *r.Scope)
	}
	if r.State != onced.StateAbsent {
		query.Set("state", r.State.String())
	}
	return doAndDecode(ctx, c, &request{method: http.MethodGet, path: path + "?" + query.Encode(), tenant: tenant, service: r.OfService}, wire.DecodeList)
}

// pageQuery returns the parameters that all lists have.
func pageQuery(allTenants bool, limit int, cursor string) url.Values {
	query := url.Values{}
	if allTenants {
		query.Set("all_tenants", "true")
	}
	if limit != 0 {
		query.Set("limit", strconv.Itoa(limit))
	}
	if cursor != "" {
		query.Set("cursor", cursor)
	}
	return query
}

func newPost(id onced.ID, call string, body []byte) *request {
	return &request{method: http.MethodPost, path: keyPath(id, call, nil), tenant: id.Tenant, body: body, op: call, id: id}
}

// doAndDecode is like Client.do, but returns the decoded response, and sets q.uncertain.
func doAndDecode[T any](ctx context.Context, c *Client, q *request, decode func(body []byte) (T, error)) (result T, err error) {
	q.decode = func(body []byte) (err error) {
		result, err = decode(body)
		return err
	}
	if q.uncertain, err = c.do(ctx, q); err != nil {
		var zero T
		return zero, err
	}
	return result, nil
}

func (c *Client) doRecord(ctx context.Context, q *request) (onced.Record, error) {
	return doAndDecode(ctx, c, q, wire.DecodeRecord)
}

// prepare validates a request before it is sent. It returns the ID with the Client's default tenant. The
// tenant can remain empty, because the token determines it. In this case, prepare gives the request a
// placeholder tenant that passes validate.
func (c *Client) prepare(id *onced.ID, validate func() error) (onced.ID, error) {
	tenant, err := c.tenantOf(id.Tenant)
	if err != nil {
		return *id, err
	}
	id.Tenant = tenant
	result := *id
	if err := onced.CheckScope(id.Scope); err != nil {
		return result, err
	}
	if _, err := onced.KeyFromPath(string(id.Key)); err != nil {
		return result, err
	}
	if id.Tenant == "" {
		id.Tenant = "-"
	}
	if validate == nil {
		return result, nil
	}
	return result, validate()
}

func (c *Client) tenantOf(name string) (string, error) {
	if name == "" {
		return c.Tenant, nil
	}
	return name, onced.CheckFullTenant(name)
}

const (
	// cancelTimeout limits a cancel. It is longer than the default lease, after which a cancel is no longer needed.
	cancelTimeout = time.Minute
	// maxCancels limits the cancels that run at the same time.
	maxCancels = 1024
)

// cancelInBackground cancels an owner that may have a reservation that the caller does not know about.
func (c *Client) cancelInBackground(id onced.ID, owner string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || c.cancels >= maxCancels {
		c.Logger.Warn("client: too many failed reserves to cancel, or the client is closed; a reservation can remain until its lease expires", "tenant", id.Tenant, "owner", owner, "running_cancels", c.cancels)
		return
	}
	c.cancels++
	go c.cancel(id, owner)
}

func (c *Client) cancel(id onced.ID, owner string) {
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.cancels--
		if c.closed && c.cancels == 0 {
			close(c.done)
		}
	}()
	ctx, stop := context.WithTimeout(c.cancelsCtx, cancelTimeout)
	defer stop()
	q := newPost(id, "release", wire.EncodeRelease(onced.ReleaseRequest{Owner: owner}))
	q.unlimited = true
	if _, err := c.do(ctx, q); err != nil {
		c.Logger.Warn("client: could not cancel a failed reserve; a reservation can remain until its lease expires", "tenant", id.Tenant, "owner", owner, "error", err)
	}
}

var _ onced.Guards = (*Client)(nil)

// Allow implements onced.Guards. It needs the role operator.
func (c *Client) Allow(ctx context.Context, r onced.AllowRequest) (onced.Record, error) {
	id, err := c.prepare(&r.ID, func() error { return r.Validate() })
	if err != nil {
		return onced.Record{}, err
	}
	q := newPost(id, "allow", wire.EncodeAllow(r))
	q.op = "" // Batches do not have this call.
	return c.doRecord(ctx, q)
}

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

var unknownToOldNode = regexp.MustCompile(
	`"(lookup|steps?|labels|once_per|one_at_a_time|observe_guards|pays|operation)" is unknown|/v1/routes"? does not exist`)

// explainOldNode replaces the error of a node that does not know routes, or a field of a reserve, which would blame the request.
func explainOldNode(err error) error {
	if onced.CodeOf(err) != onced.CodeInvalidRequest {
		return err
	}
	if unknown := unknownToOldNode.FindString(onced.AsProblem(err).Detail); unknown != "" {
		return protect.NodeTooOld(unknown)
	}
	return err
}

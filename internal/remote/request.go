package remote

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/tracehook"
	"github.com/onced/onced/internal/wire"
)

// request is an API request that can be sent to any node, and more than once.
type request struct {
	method  string
	path    string // with the query
	tenant  string
	service string // replaces Config.Service
	route   string // the digest of a gateway's route
	body    []byte

	once      bool // do not repeat the request if a part of it may have been sent
	unlimited bool // ignore Config.Rounds
	begins    bool // it is the reserve of an operation, which a long outage refuses at once

	repeated        bool // a try has failed
	mayWithholdWait bool // see call.withholdsWait
	uncertain       bool // set by doAndDecode if the request may have taken effect in spite of an error

	byLookup bool // send wire.LookupHeader

	op    string   // the name of the call in a batch; "" = it is always sent alone
	id    onced.ID // of a call with an op
	batch *batch   // nil unless the request is one

	// If probe is set, it gets the response. The request names no cluster, and its connection is not reused.
	probe func(*http.Response)

	// If the call asks a node to wait, prepare returns the path and the body for the remaining time.
	waitUntil time.Time
	prepare   func(wait time.Duration) (path string, body []byte)

	// decode decodes the body of a successful response. After an error, the outcome is not known.
	decode func(body []byte) error
}

// failure describes a try that did not succeed.
type failure struct {
	problem *onced.Problem
	final   bool // the node accepted or refused the call, so it must not be repeated
	unsent  bool // nothing was sent
	timeout bool // the node did not respond in time
	tooLong bool // the response exceeds its limit
	earlier bool // an earlier copy of the call may have taken effect, even if the failure is final
	status  int  // of a response that is an error; otherwise 0

	refusal *refusal // nil unless the node belongs to another cluster
}

// isBusy reports whether a node has refused a reserve for a reason that a wait can outlast. f can be nil.
func (f *failure) isBusy() bool {
	return f != nil && f.final && f.status == http.StatusConflict && f.problem.Advice() == onced.RetrySameKey
}

// exchange sends r to a node once. The time limit is timeout, plus the wait that the call requests. exchange returns
// earlier if the node fails check, which can be nil. It also returns the node's role, or "" if it is unknown.
func (c *Client) exchange(ctx context.Context, node string, r *request, timeout, wait time.Duration, check *nodeCheck) (role string, f *failure) {
	cluster := c.binding.header()
	limit := c.MaxResponseBytes
	if r.batch != nil {
		cluster, limit = r.batch.cluster, maxBatchResponse
	}
	path, body := r.path, r.body
	if r.prepare != nil {
		path, body = r.prepare(wait)
	}
	t := &try{check: check}
	t.ctx, t.cancel = context.WithCancelCause(ctx)
	defer t.cancel(context.Canceled)
	t.limit(timeout+wait, int64(len(body)))
	defer t.timer.Stop()
	ctx = t.ctx
	if c.traceable {
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { t.connected.Store(true) }})
	}
	hr, err := c.newHTTPRequest(ctx, node, r, path, body)
	if err != nil {
		return "", &failure{problem: unavailable("calling %s: %v", node, err), unsent: true}
	}
	if r.probe != nil {
		cluster, hr.Close = "", true
	} else {
		hr.Header.Set(wire.ClusterHeader, cluster)
	}
	response, err := c.transport.RoundTrip(hr)
	if err != nil {
		var op *net.OpError
		unsent := errors.As(err, &op) && op.Op == "dial" || c.traceable && !t.connected.Load()
		return "", noResponse(node, cause(ctx, err), unsent)
	}
	defer response.Body.Close()
	if f := c.binding.observe(node, cluster, response); f != nil {
		return "", f
	}
	if r.probe != nil {
		r.probe(response)
	}
	if response.StatusCode == http.StatusUnauthorized && c.Unauthenticated != nil {
		c.Unauthenticated(node)
	}
	role = response.Header.Get(wire.RoleHeader)
	if r.batch != nil && response.ContentLength > limit {
		return role, tooLong(node, limit)
	}
	t.limit(timeout, response.ContentLength)
	if c.AwaitMemory != nil && response.ContentLength > maxCombinedBody {
		release, err := c.AwaitMemory(ctx, response.ContentLength)
		if err != nil {
			return role, &failure{problem: unavailable("there is no memory for the response from %s", node)}
		}
		defer release()
	}
	data, err := readBody(response, limit)
	switch {
	case err != nil:
		return role, &failure{problem: unavailable("the response from %s is incomplete: %v", node, cause(ctx, err))}
	case int64(len(data)) > limit:
		return role, tooLong(node, limit)
	case response.StatusCode == http.StatusServiceUnavailable:
		if id, ok := wire.DecodeRefusal(data); ok {
			return "", c.binding.refused(node, cluster, id, true)
		}
	}
	return role, interpret(node, r, wire.Result{Status: response.StatusCode, Body: data}, response.Header)
}

// readBody reads a response, but at most one byte more than limit.
func readBody(response *http.Response, limit int64) ([]byte, error) {
	body := io.LimitReader(response.Body, limit+1)
	if n := response.ContentLength; n > 0 && n <= maxBatchResponse {
		buf := bytes.NewBuffer(make([]byte, 0, n+bytes.MinRead))
		_, err := buf.ReadFrom(body)
		return buf.Bytes(), err
	}
	return io.ReadAll(body)
}

// interpret decodes the response to r. It returns nil if the call has succeeded.
func interpret(node string, r *request, response wire.Result, h http.Header) *failure {
	if response.Status < 200 || response.Status > 299 {
		return decodeFailure(node, response, h)
	}
	if r.decode == nil {
		return nil
	}
	if err := r.decode(response.Body); err != nil {
		return &failure{problem: unavailable("%s: %v", node, err)}
	}
	return nil
}

func noResponse(node string, err error, unsent bool) *failure {
	return &failure{problem: unavailable("%s does not respond: %v", node, certificate.Explain(err)), unsent: unsent, timeout: isTimeout(err)}
}

func tooLong(node string, limit int64) *failure {
	return &failure{problem: unavailable("the response from %s exceeds %d bytes", node, limit), tooLong: true}
}

func (c *Client) newHTTPRequest(ctx context.Context, node string, r *request, path string, body []byte) (*http.Request, error) {
	var reader io.Reader
	if body != nil {
		reader = bytes.NewReader(body)
	}
	hr, err := http.NewRequestWithContext(ctx, r.method, node+path, reader)
	if err != nil {
		return nil, err
	}
	if r.batch != nil {
		hr.Body = io.NopCloser(&batchBody{Reader: reader, batch: r.batch})
	}
	hr.GetBody = nil // prevents net/http from sending the request again
	if body != nil {
		hr.Header.Set("Content-Type", "application/json")
		hr.Header.Set(wire.BodyHeader, string(wire.BinaryBody))
	}
	if token := *c.token.Load(); token != "" {
		hr.Header.Set("Authorization", "Bearer "+token)
	}
	if r.tenant != "" {
		hr.Header.Set("Onced-Tenant", r.tenant)
	}
	if service := cmp.Or(r.service, c.Service); service != "" {
		hr.Header.Set(wire.ServiceHeader, service)
	}
	if r.route != "" {
		hr.Header.Set(wire.RouteHeader, r.route)
	}
	if r.byLookup {
		hr.Header.Set(wire.LookupHeader, "true")
	}
	if trace := tracehook.From(ctx); trace != nil {
		trace.CallNode(hr.Header)
	}
	return hr, nil
}

func decodeFailure(node string, response wire.Result, h http.Header) *failure {
	p := wire.DecodeProblem(response.Body, response.Status)
	if p.RetryAfter == 0 {
		p.RetryAfter = RetryAfter(h, time.Hour)
	}
	if p.Code != onced.CodeUnavailable || p.Advice() == onced.RetryStop || p.Refused != "" {
		return &failure{problem: p, final: true, status: response.Status}
	}
	// A 4xx problem with an unknown code is a refusal by a newer release. Any other 4xx response
	// does not come from a node, but for example from a proxy.
	contentType, _, _ := strings.Cut(h.Get("Content-Type"), ";")
	final := response.Status < 500 && strings.TrimSpace(contentType) == wire.ProblemType
	p.Detail = fmt.Sprintf("%s: %s", node, p.Detail)
	return &failure{problem: p, final: final, status: response.Status}
}

// RetryAfter returns the value of a Retry-After header, but at most limit. It returns 0 if the header does not contain a
// positive number of seconds.
func RetryAfter(h http.Header, limit time.Duration) time.Duration {
	seconds, err := strconv.Atoi(h.Get("Retry-After"))
	if err != nil || seconds <= 0 {
		return 0
	}
	return time.Duration(min(seconds, int(limit/time.Second))) * time.Second
}

func unavailable(format string, args ...any) *onced.Problem {
	return onced.Problemf(onced.CodeUnavailable, format, args...)
}

// cause returns why ctx ended or, if it did not, err.
func cause(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// isTimeout reports whether err is the timeout of a try, or one that the transport has itself.
func isTimeout(err error) bool {
	return errors.Is(err, errTryTimeout) || errors.Is(err, context.DeadlineExceeded)
}

// transferTime returns the time allowed for transferring a body, at 256 KiB per second.
func transferTime(bytes int64) time.Duration {
	return time.Duration(min(max(bytes, 0), 1<<32)) * time.Second / (256 << 10)
}

// keyPath returns the path of a call for a key. It also escapes keys that consist only of dots,
// because a proxy could treat them as relative path segments.
func keyPath(id onced.ID, call string, query url.Values) string {
	key := url.PathEscape(string(id.Key))
	if strings.Trim(key, ".") == "" {
		key = strings.ReplaceAll(key, ".", "%2E")
	}
	path := "/v1/keys/" + key
	if call != "" {
		path += "/" + call
	}
	if id.Scope != "" {
		if query == nil {
			query = url.Values{}
		}
		query.Set("scope", id.Scope)
	}
	if len(query) > 0 {
		path += "?" + query.Encode()
	}
	return path
}

package authorize

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/onced/onced/gateway/internal/grpcwire"
	"github.com/onced/onced/gateway/upstream"
)

const (
	maxBody = 256 << 10 // bytes of a response that are read
	// anonymousPause is how long the refusal of a call without credentials counts.
	anonymousPause = time.Minute
	// stranger is the client address in the headers of that call. It is reserved for documentation (RFC 5737). Without
	// one, a service that trusts its own machine would accept the call.
	stranger = "192.0.2.1:0"
)

// Client calls the endpoints of a service. It is safe for concurrent use. Set the exported fields before the first call.
type Client struct {
	Upstream  *url.URL
	Transport http.RoundTripper // must not follow redirects
	Source    *Source           // nil if responses do not name the account
	Cache     time.Duration     // how long a grant counts
	Timeout   time.Duration     // of a call

	callers, anonymous cache
}

// Caller is all that the service sees of a request.
type Caller struct {
	Host   string
	Header http.Header
}

// Result is what the service says about a caller.
type Result struct {
	Account string   // "" without a Source, or after a refusal
	Refusal *Refusal // nil for a grant
}

// Refusal is the response to a caller that the service does not accept. Several requests can share it, so it is immutable.
type Refusal struct {
	Status int // 401 or 403
	Header http.Header
	Body   []byte
	Whole  bool // it is an HTTP response, and Body is its complete body
}

// Check asks an endpoint about a caller. An error means that the service has neither accepted nor refused the caller. It is
// meant for operators, and contains no credentials. A call that has begun continues after ctx ends, because other
// requests may wait for it.
func (c *Client) Check(ctx context.Context, e Endpoint, caller Caller) (Result, error) {
	result, err := c.callers.do(ctx, caller.digest(e), c.Cache, func() (Result, error) {
		r, err := c.call(ctx, e, caller)
		if err != nil {
			return Result{}, err
		}
		return c.judge(r)
	})
	if err != nil || result.Refusal != nil {
		return result, err
	}
	nobody := caller.withoutCredentials()
	if _, err := c.anonymous.do(ctx, nobody.digest(e), anonymousPause, func() (Result, error) { return Result{}, c.checkAnonymous(ctx, e, nobody) }); err != nil {
		return Result{}, fmt.Errorf("a test without credentials for the host %.100q failed: %w", caller.Host, err)
	}
	return result, nil
}

// checkAnonymous returns an error unless the endpoint certainly grants nothing to a caller without credentials. A page that
// responds to every path, such as that of a single-page application, would also accept revoked ones.
func (c *Client) checkAnonymous(ctx context.Context, e Endpoint, nobody Caller) error {
	r, err := c.call(ctx, e, nobody)
	if err != nil {
		return err
	}
	if r.status >= 500 || r.status == http.StatusRequestTimeout || r.status == http.StatusTooManyRequests {
		return fmt.Errorf("the service responded with %s: expected 401 or 403", r.text)
	}
	if result, err := c.judge(r); err == nil && result.Refusal == nil {
		return fmt.Errorf("the service accepted it with %s, so it would also accept revoked credentials: expected 401 or 403", r.text)
	}
	return nil
}

// withoutCredentials returns a caller that reaches the same virtual host. A client chooses the host, and another one can
// accept everything.
func (c Caller) withoutCredentials() Caller {
	nobody := Caller{Host: c.Host, Header: http.Header{}}
	upstream.SetForwarded(nobody.Header, &http.Request{Host: c.Host, RemoteAddr: stranger, Header: http.Header{
		"X-Forwarded-Host": c.Header["X-Forwarded-Host"], "X-Forwarded-Proto": c.Header["X-Forwarded-Proto"],
	}})
	return nobody
}

func (c Caller) digest(e Endpoint) [sha256.Size]byte {
	text := fmt.Appendf(nil, "%q %q", e, c.Host)
	for _, name := range slices.Sorted(maps.Keys(c.Header)) {
		text = fmt.Appendf(text, " %q %q", name, c.Header[name])
	}
	return sha256.Sum256(text)
}

// response is the response to a call.
type response struct {
	status int    // for gRPC, the HTTP status that means the same
	text   string // the status for a message
	header http.Header
	body   []byte
	whole  bool // see Refusal.Whole
}

// emptyMessage is a gRPC message without fields.
var emptyMessage = []byte{0, 0, 0, 0, 0}

func (c *Client) call(ctx context.Context, e Endpoint, caller Caller) (response, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.Timeout)
	defer cancel()
	out := (&http.Request{Method: http.MethodGet, URL: e.at(c.Upstream), Host: caller.Host, Header: caller.Header.Clone()}).WithContext(ctx)
	if e.grpc {
		out.Method, out.Body = http.MethodPost, io.NopCloser(bytes.NewReader(emptyMessage))
		out.Header["Content-Type"], out.Header["Te"] = []string{grpcwire.ContentType}, []string{"trailers"}
	} else { // Many frameworks redirect a browser to a login page, but send 401 to a client that wants JSON.
		out.Header["Accept"], out.Header["Cache-Control"] = []string{"application/json"}, []string{"no-cache"}
	}
	if out.Header["User-Agent"] == nil {
		out.Header["User-Agent"] = []string{""} // without this, net/http adds its own
	}
	resp, err := c.Transport.RoundTrip(out)
	var body []byte
	if err == nil {
		defer resp.Body.Close()
		body, err = io.ReadAll(io.LimitReader(resp.Body, maxBody+1))
	}
	switch {
	case err != nil && ctx.Err() != nil:
		return response{}, fmt.Errorf("the service did not respond within authorize_timeout, which is %s", c.Timeout)
	case err != nil:
		return response{}, err
	case e.grpc:
		return callResponse(resp), nil
	}
	return response{resp.StatusCode, fmt.Sprint("status ", resp.StatusCode), resp.Header, body, len(body) <= maxBody}, nil
}

// callStatuses maps gRPC codes to HTTP statuses. Any other code counts as 502.
var callStatuses = map[grpcwire.Code]int{
	grpcwire.OK: http.StatusOK, grpcwire.Unauthenticated: http.StatusUnauthorized, grpcwire.PermissionDenied: http.StatusForbidden,
	grpcwire.InvalidArgument: http.StatusBadRequest,
}

// callResponse converts the response of a gRPC method, whose body has been read.
func callResponse(resp *http.Response) response {
	r := response{status: http.StatusBadGateway, header: resp.Header.Clone()}
	maps.Copy(r.header, resp.Trailer)
	code, ok := grpcwire.ParseStatus(r.header[grpcwire.StatusHeader])
	if !ok || resp.StatusCode != http.StatusOK || !grpcwire.Is(resp.Header) {
		r.text = fmt.Sprintf("HTTP status %d and without a gRPC status", resp.StatusCode)
		return r
	}
	if r.text = "the gRPC status " + code.String(); callStatuses[code] != 0 {
		r.status = callStatuses[code]
	}
	return r
}

// judge returns what a response says about its caller.
func (c *Client) judge(r response) (Result, error) {
	switch {
	case r.status == http.StatusUnauthorized || r.status == http.StatusForbidden:
		return Result{Refusal: &Refusal{r.status, r.header, r.body, r.whole}}, nil
	case r.status/100 == 3:
		return Result{}, fmt.Errorf("the service redirected the call with %s, perhaps to a login page: expected 200, 204, 401, or 403", r.text)
	case r.status != http.StatusOK && r.status != http.StatusNoContent:
		return Result{}, fmt.Errorf("the service responded with %s: expected 200, 204, 401, or 403", r.text)
	case c.Source == nil:
		return Result{}, nil
	case c.Source.InBody() && !r.whole:
		return Result{}, errors.New("the response is larger than 256 KiB")
	}
	account, err := c.Source.account(r.header, r.body)
	return Result{Account: account}, err
}

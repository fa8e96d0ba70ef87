package lookup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/internal/protect"
)

// maxOrderBody limits the response about an order, before and after it is decoded.
const maxOrderBody = 1 << 20

// Order asks whether the order of one request is paid. The cluster decides what follows (spec §3.19). It is
// safe for concurrent use.
type Order struct {
	upstream *upstream.Client
	policy   *routes.Policy
	request  *http.Request
	fullURL  bool // the request has the gateway's credentials, and nothing of the client's
}

// Answer is what the service has said about an order.
type Answer struct {
	Status onced.OrderStatus
	Denial *Denial // nil unless Status is onced.OrderDenied
}

// NewOrder returns the lookup for a client's request. target comes from [routes.Match.Payment].
func NewOrder(c *upstream.Client, s *routes.Settings, p *routes.Policy, in *http.Request, target *url.URL) *Order {
	if target.Host != "" {
		h := http.Header{"Accept": {"application/json"}, "Cache-Control": {"no-cache"}}
		maps.Copy(h, s.ProbeHeaders)
		out := &http.Request{Method: http.MethodGet, URL: target, Host: h.Get("Host"), Header: h}
		return &Order{upstream: c, policy: p, request: out, fullURL: true}
	}
	out := outbound.Request(in.Context(), s, in, outbound.Attempt{})
	makeLookup(out, s, target)
	// No attempt has begun. With the key, a service could replay its response to an earlier lookup.
	maps.DeleteFunc(out.Header, func(name string, _ []string) bool {
		return name == outbound.AttemptHeader || name == outbound.TokenHeader || strings.HasSuffix(name, onced.KeyHeader) || strings.HasPrefix(name, "Grpc-")
	})
	out.Header.Set("Accept", "application/json") // A browser asks for HTML.
	return &Order{upstream: c, policy: p, request: out}
}

// Ask sends the lookup within the time of a question, and adds the answer to the next reserve of op.
func (o *Order) Ask(ctx context.Context, op *protect.Operation, q onced.Question) *Answer {
	answer, err := protect.CallWithin(context.WithoutCancel(ctx), q.Within, o.Send)
	if err != nil {
		op.Log.Error("the lookup of an order failed, which counts as pending", "route", o.policy.Match, "error", err, "limit", q.Within)
		answer.Status = onced.OrderUnknown
	}
	payment := *op.Request.Pays
	payment.Answer = onced.OrderAnswer{Token: q.Token, Status: answer.Status}
	op.Request.Pays = &payment
	return &answer
}

// Send sends the lookup. Its error explains a response without a status, and is safe to log.
func (o *Order) Send(ctx context.Context) (Answer, error) {
	out := o.request.Clone(ctx)
	trace := outbound.StartTrace(out, true)
	defer trace.End()
	if o.fullURL { // The headers of a trace repeat those of the client.
		out.Header = o.request.Header
	}
	resp, err := o.upstream.Send(out, false, nil)
	if err != nil {
		return Answer{}, err
	}
	defer resp.Body.Close()
	trace.Status = resp.StatusCode
	if o.fullURL && (resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden) {
		return Answer{}, fmt.Errorf("the lookup returned status %d: check the credentials in lookup_headers", resp.StatusCode)
	}
	if problem := denials[resp.StatusCode]; problem != nil {
		denial := &Denial{Status: resp.StatusCode, Challenge: resp.Header["Www-Authenticate"], problem: *problem}
		return Answer{onced.OrderDenied, denial}, nil
	}
	body, err := readOrder(resp)
	if err != nil {
		return Answer{}, err
	}
	status, err := o.policy.OrderStatus(body)
	return Answer{Status: status}, err
}

// readOrder returns the decoded body of a response that can have the current status of an order.
func readOrder(resp *http.Response) ([]byte, error) {
	switch age, _ := strconv.Atoi(resp.Header.Get("Age")); {
	case resp.StatusCode/100 == 3:
		return nil, fmt.Errorf("the lookup returned status %d, and the gateway follows no redirects: expected 200", resp.StatusCode)
	case resp.StatusCode != http.StatusOK:
		return nil, fmt.Errorf("the lookup returned status %d: expected 200", resp.StatusCode)
	case age > 0:
		return nil, errors.New("the response has an Age header, so it comes from a cache, and can miss a payment: turn off caching for the lookup")
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxOrderBody+1))
	if err != nil {
		return nil, fmt.Errorf("reading the lookup's response: %w", err)
	}
	plain, err := coding.Decode(strings.Join(resp.Header["Content-Encoding"], ","), body, maxOrderBody)
	switch {
	case len(body) > maxOrderBody || errors.Is(err, coding.ErrTooLarge):
		return nil, fmt.Errorf("the body is larger than %d bytes", maxOrderBody)
	case err != nil:
		return nil, fmt.Errorf("decoding the lookup's response: %w", err)
	}
	return plain, nil
}

// Denied returns the denial that replaces the refusal of the reserve with this answer, or nil. a can be nil.
func (a *Answer) Denied(refusal error) *Denial {
	if a == nil || a.Denial == nil {
		return nil
	}
	d := *a.Denial
	if onced.CodeOf(refusal) == onced.CodeOutcomeUnknown {
		d.problem.Detail += ", but an earlier one with its key may have paid the order"
	}
	return &d
}

// Denial is the error for a client to which the service does not show the order. It wraps a [onced.Problem].
type Denial struct {
	Status    int
	Challenge []string // the lines of WWW-Authenticate
	problem   onced.Problem
}

// Error implements error.
func (d *Denial) Error() string { return d.problem.Error() }

// Unwrap returns the problem.
func (d *Denial) Unwrap() error { return &d.problem }

var denials = map[int]*onced.Problem{
	http.StatusUnauthorized: onced.Problemf(onced.CodeUnauthenticated, "the service does not accept the credentials; this request was not started"),
	http.StatusForbidden:    onced.Problemf(onced.CodeForbidden, "the service does not show the order to this caller; this request was not started"),
	http.StatusNotFound:     onced.Problemf(onced.CodeInvalidRequest, "the service does not know the order; this request was not started"),
}

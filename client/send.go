package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/remote"
)

const (
	// defaultSendTimeout exceeds the default timeout of a route.
	defaultSendTimeout = 40 * time.Second
	maxSendDelay       = 10 * time.Second
)

// Send calls an operation that onced protects, such as a payment. It repeats the request with the same key until the
// result is known. The key identifies the operation. Use the ID of the order. If there is none, create a key with
// [crypto/rand.Text] before the first call, store it, and use it again after a restart:
//
//	response, err := client.Send(http.DefaultClient, request, "order-42")
//	if err != nil && onced.AsProblem(err).Advice() != onced.RetrySameKey {
//		// Do not repeat the operation.
//	}
//
// Send returns the final response, which can be a rejection by the service, such as 402. Its body is in memory and
// does not have to be closed. If there is no final response, the error's advice says what to do next. With
// onced.RetrySameKey, the operation may have happened, so call Send again later with the same key.
//
// The Timeout of c limits one attempt. It must exceed the timeout of the route. The default is 40 seconds. If the
// context of r has no deadline, Send gives up after twice that time plus one minute. With the default settings of a
// route, the outcome is settled in this time, or the advice is to stop.
func Send(c *http.Client, r *http.Request, key string) (*http.Response, error) {
	if _, err := onced.ParseKey([]string{key}, onced.MaxKeyBytes); err != nil {
		return nil, err
	}
	if r.Method == "" || r.Method == http.MethodGet || r.Method == http.MethodHead {
		return nil, onced.Problemf(onced.CodeInvalidRequest, "onced does not protect GET; expected a method such as POST")
	}
	if r.URL.Host == "" {
		return nil, onced.Problemf(onced.CodeInvalidRequest, "the URL %q has no host", r.URL)
	}
	r, err := repeatable(r, key)
	if err != nil {
		return nil, err
	}
	attempts := *c
	attempts.Timeout = cmp.Or(c.Timeout, defaultSendTimeout)
	attempts.CheckRedirect = keepMethod(c.CheckRedirect)
	ctx := r.Context()
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, 2*attempts.Timeout+time.Minute)
		defer cancel()
	}
	for delay := time.Second; ; delay = min(2*delay, maxSendDelay) {
		response, problem, repeat := sendOnce(&attempts, r.WithContext(ctx))
		if problem == nil {
			return response, nil
		}
		if !repeat || !remote.Sleep(ctx, cmp.Or(problem.RetryAfter, delay/2+rand.N(delay/2))) {
			if err := r.Context().Err(); err != nil {
				return nil, fmt.Errorf("%w: %w", problem, err)
			}
			return nil, problem
		}
	}
}

// repeatable returns a copy of r that has the key and can be sent several times.
func repeatable(r *http.Request, key string) (*http.Request, error) {
	var body []byte
	if r.Body != nil {
		defer r.Body.Close()
		var err error
		if body, err = io.ReadAll(r.Body); err != nil {
			return nil, fmt.Errorf("reading the request body: %w", err)
		}
	}
	r = r.Clone(r.Context())
	r.Header.Set(onced.KeyHeader, key)
	r.ContentLength = int64(len(body))
	r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil }
	return r, nil
}

// keepMethod returns a redirect policy that does not follow a redirect to the result with GET. The response there would
// not say whether it is final.
func keepMethod(next func(*http.Request, []*http.Request) error) func(*http.Request, []*http.Request) error {
	return func(r *http.Request, via []*http.Request) error {
		switch {
		case r.Method != via[0].Method:
			return http.ErrUseLastResponse
		case next != nil:
			return next(r, via)
		case len(via) >= 10:
			return errors.New("stopped after 10 redirects")
		}
		return nil
	}
}

// sendOnce sends r once. Without a final response, it returns the problem, and whether to repeat the request.
func sendOnce(c *http.Client, r *http.Request) (response *http.Response, p *onced.Problem, repeat bool) {
	r.Body, _ = r.GetBody()
	response, err := c.Do(r)
	if err != nil {
		return nil, outcomeUnknown("the connection failed: %v", err), true
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, outcomeUnknown("the response is incomplete: %v", err), true
	}
	response.Body = io.NopCloser(bytes.NewReader(body))
	p, repeat = assess(response.StatusCode, response.Header, body)
	return response, p, repeat
}

func outcomeUnknown(format string, args ...any) *onced.Problem {
	p := onced.Problemf(onced.CodeOutcomeUnknown, format, args...)
	p.Retry = onced.RetrySameKey
	return p
}

// assess returns nil if a response is final. Otherwise, it returns the problem, and whether to repeat the request.
func assess(status int, h http.Header, body []byte) (p *onced.Problem, repeat bool) {
	if status >= 400 {
		p = adviceIn(body)
	}
	replayed := cmp.Or(h.Get("Idempotency-Replayed"), h.Get("Idempotent-Replayed"))
	switch {
	case p != nil:
		repeat = p.Retry == onced.RetrySameKey
	case replayed == "true", replayed != "" && status < 500:
		return nil, false
	case replayed != "":
		p, repeat = outcomeUnknown("the service responded with status %d", status), true
	default:
		// The response is not from onced. If it is not a temporary error, it can be a login page, or the route is not
		// protected. Then every repetition would run the operation again.
		p = outcomeUnknown("the response (%d) has no Idempotency-Replayed header; check that onced protects the route", status)
		repeat = status >= 500 || status == http.StatusTooManyRequests
	}
	p.RetryAfter = remote.RetryAfter(h, onced.MaxRetention)
	return p, repeat
}

// adviceIn returns the problem in the body of an error, or nil if the error is not from onced. In the contract
// "stripe", it is the member "error".
func adviceIn(body []byte) *onced.Problem {
	type problem struct{ Code, Detail, Message, Retry string }
	var b struct {
		problem
		Error problem
	}
	_ = json.Unmarshal(body, &b) // Members with other types are not from onced.
	for _, p := range []problem{b.problem, b.Error} {
		switch advice := onced.Advice(p.Retry); advice {
		case onced.RetrySameKey, onced.RetryStop, onced.RetryFix:
			return &onced.Problem{Code: onced.Code(p.Code), Detail: cmp.Or(p.Detail, p.Message), Retry: advice}
		}
	}
	return nil
}

package demo

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced/internal/harness"
)

// The gateways of the demo read the tenant from AccountHeader. All requests belong to Account.
const (
	Account       = "acme"
	AccountHeader = "X-Account"
)

const (
	// clientTimeout is how long a client retries one request. The advice to retry ends earlier.
	clientTimeout = 90 * time.Second
	// defaultDelay is the delay before a retry if the response has no Retry-After.
	defaultDelay = 100 * time.Millisecond
)

// response is a response to a charge, as it reached a client.
type response struct {
	status   int
	location string
	body     string
}

// result is the outcome of a request, as its client sees it.
type result struct {
	response *response // nil if the client did not get one
	lost     bool      // the client lost the response on purpose
	failure  string    // problem code or error, if there is neither
	replayed bool
	latency  time.Duration // from the first attempt to the response
}

// customers send requests to one of several equivalent URLs.
type customers struct {
	urls    []string
	http    *http.Client
	charge  time.Duration
	callers int
}

func newCustomers(urls []string, o Options) *customers {
	transport := &http.Transport{MaxIdleConnsPerHost: o.Concurrency, IdleConnTimeout: 30 * time.Second, DisableCompression: true}
	return &customers{urls: urls, http: &http.Client{Transport: transport}, charge: o.Charge, callers: o.Concurrency}
}

// run sends the workload and returns the result of each request. A repeat waits until the first
// request for its order has been sent. halfway is called after half of the requests.
func (c *customers) run(ctx context.Context, w *workload, progress func(done int), halfway func()) []result {
	defer c.http.CloseIdleConnections()
	results := make([]result, len(w.requests))
	first := make([]chan struct{}, w.orders) // closed when the first request for the order has been sent
	for i := range first {
		first[i] = make(chan struct{})
	}
	options := harness.LoadOptions{Callers: c.callers, Count: len(w.requests), Progress: progress}
	harness.RunLoad(ctx, options, func(ctx context.Context, _, i int) error {
		if i == len(w.requests)/2 {
			halfway()
		}
		r := w.requests[i]
		sent := sync.OnceFunc(func() { close(first[r.order]) })
		if r.repeat {
			sent = func() {}
			select {
			case <-first[r.order]:
			case <-ctx.Done():
			}
		}
		defer sent()
		start := time.Now()
		results[i] = c.send(ctx, i, w.key(r.order), w.order(r.order), r.loss, sent)
		results[i].latency = time.Since(start)
		return nil
	})
	return results
}

// send repeats a request for as long as the responses advise it (spec §5.12). It takes the URLs in turn,
// starting with number i.
func (c *customers) send(ctx context.Context, i int, key string, o harness.Order, loss loss, sent func()) result {
	ctx, cancel := context.WithTimeout(ctx, clientTimeout)
	defer cancel()
	for ; ; i++ {
		r, p, err := c.post(ctx, c.urls[i%len(c.urls)], key, o, loss, sent)
		if loss != notLost {
			return result{lost: true}
		}
		if err == nil && p == nil {
			return r
		}
		failure, delay := "", defaultDelay
		if err != nil {
			failure = err.Error()
		} else {
			failure, delay = p.Code, p.delay
			if p.Retry != "same_key" {
				return result{failure: failure}
			}
		}
		if harness.Sleep(ctx, delay) != nil {
			return result{failure: failure}
		}
	}
}

// problem is the part of an RFC 9457 problem document that a client acts on.
type problem struct {
	Code  string `json:"code"`
	Retry string `json:"retry"`
	delay time.Duration
}

// post sends one request, and calls sent when the request has been written. If the client is to
// lose the response, post does not read it.
func (c *customers) post(ctx context.Context, url, key string, o harness.Order, loss loss, sent func()) (result, *problem, error) {
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteRequest: func(httptrace.WroteRequestInfo) { sent() }})
	body, err := json.Marshal(o)
	if err != nil {
		return result{}, nil, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url+"/charge", bytes.NewReader(body))
	if err != nil {
		return result{}, nil, err
	}
	r.GetBody = nil // prevents net/http from repeating the request on its own
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Idempotency-Key", key)
	r.Header.Set(AccountHeader, Account)
	if loss == hangUp {
		return result{}, nil, c.sendAndHangUp(r)
	}
	got, err := c.http.Do(r)
	if err != nil {
		return result{}, nil, err
	}
	defer got.Body.Close()
	if loss != notLost {
		return result{}, nil, nil
	}
	text, err := io.ReadAll(got.Body)
	if err != nil {
		return result{}, nil, err
	}
	if strings.HasPrefix(got.Header.Get("Content-Type"), "application/problem+json") || got.StatusCode >= 500 {
		return result{}, newProblem(got, text), nil
	}
	return result{
		response: &response{got.StatusCode, got.Header.Get("Location"), string(text)},
		replayed: got.Header.Get("Idempotency-Replayed") == "true",
	}, nil, nil
}

// sendAndHangUp disconnects in the middle of the charge.
// It uses its own connection, because http.Client can drop a canceled request before sending it.
func (c *customers) sendAndHangUp(r *http.Request) error {
	conn, err := new(net.Dialer).DialContext(r.Context(), "tcp", r.URL.Host)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := r.Write(conn); err != nil {
		return err
	}
	return harness.Sleep(r.Context(), c.charge/2)
}

// newProblem reads a problem document. An error without one says nothing about the outcome, so the
// client must repeat the request with the same key.
func newProblem(r *http.Response, body []byte) *problem {
	p := &problem{}
	if json.Unmarshal(body, p) != nil || p.Code == "" {
		p = &problem{Code: "status " + strconv.Itoa(r.StatusCode), Retry: "same_key"}
	}
	p.delay = defaultDelay
	if seconds, err := strconv.Atoi(r.Header.Get("Retry-After")); err == nil {
		p.delay = time.Duration(seconds) * time.Second
	}
	return p
}

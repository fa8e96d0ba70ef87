// Package vectors_test runs the test vectors against the Go packages, which are the reference for the clients in
// other languages. docs/internals/vectors.md describes the files.
package vectors_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/lab/testenv"
)

// vectors is the content of a file.
type vectors struct {
	Description string
	Accepted    map[string]reply  // the nodes' replies to the calls that they accept
	IDs         map[string]string // of the clusters, by name
	Cases       []json.RawMessage
}

func read(t *testing.T, file string) (v vectors) {
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	decode(t, data, &v)
	if len(v.Cases) == 0 {
		t.Fatal("the file has no cases")
	}
	return v
}

// run runs test for each case.
func run[T any](t *testing.T, cases []json.RawMessage, test func(t *testing.T, c T)) {
	for _, data := range cases {
		var named struct{ Name string }
		if err := json.Unmarshal(data, &named); err != nil || named.Name == "" {
			t.Fatalf("a case has no name: %s", data)
		}
		t.Run(named.Name, func(t *testing.T) {
			var c T
			decode(t, data, &c)
			test(t, c)
		})
	}
}

// decode decodes JSON and rejects unknown members, so that no part of a case is ignored.
func decode(t *testing.T, data []byte, v any) {
	t.Helper()
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	if err := d.Decode(v); err != nil {
		t.Fatalf("%s: %v", data, err)
	}
}

func TestKeys(t *testing.T) {
	run(t, read(t, "keys.json").Cases, func(t *testing.T, c struct {
		Name    string
		Headers []string
		Key     onced.Key
		Code    onced.Code
	}) {
		key, err := onced.ParseKey(c.Headers, onced.MaxHeaderKeyBytes)
		if key != c.Key || onced.CodeOf(err) != c.Code {
			t.Errorf("got %q, %v", key, err)
		}
	})
}

func TestAccounts(t *testing.T) {
	run(t, read(t, "accounts.json").Cases, func(t *testing.T, c struct{ Name, Account, Tenant string }) {
		if got := onced.TenantOf(c.Account); got != c.Tenant || onced.CheckTenant(got) != nil {
			t.Errorf("got %q", got)
		}
	})
}

// reserveFunc is a Keeper that can only reserve keys.
type reserveFunc struct {
	onced.Keeper
	reserve func(onced.ReserveRequest) (onced.ReserveResult, error)
}

func (f reserveFunc) Reserve(_ context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	return f.reserve(r)
}

// TestFingerprints uses the middleware, because it determines the path and the content encoding.
func TestFingerprints(t *testing.T) {
	run(t, read(t, "fingerprints.json").Cases, func(t *testing.T, c struct {
		Name, Method, Path, Query string
		Headers                   [][2]string
		Body                      string
		BodyBase64                []byte `json:"body_base64"`
		Fingerprint               string
	}) {
		r := httptest.NewRequestWithContext(t.Context(), c.Method, c.Path+"?"+c.Query, strings.NewReader(c.Body+string(c.BodyBase64)))
		for _, h := range c.Headers {
			r.Header.Add(h[0], h[1])
		}
		r.Header.Set("Idempotency-Key", "k")
		got := ""
		keeper := reserveFunc{reserve: func(r onced.ReserveRequest) (onced.ReserveResult, error) {
			got = r.Fingerprint
			return onced.ReserveResult{}, onced.Problemf(onced.CodeRateLimited, "")
		}}
		client.Middleware(keeper, client.Options{Account: client.SingleAccount("acme")})(http.NotFoundHandler()).ServeHTTP(httptest.NewRecorder(), r)
		if got != c.Fingerprint {
			t.Errorf("got fingerprint %s, want %s", got, c.Fingerprint)
		}
	})
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// TestAdvice sends a request that gets the response of the case first, and then a final one.
func TestAdvice(t *testing.T) {
	run(t, read(t, "advice.json").Cases, func(t *testing.T, c struct {
		message
		Name, Error string
		Advice      string
		Repeat      bool
		RetryAfter  time.Duration `json:"retry_after"` // in seconds
	}) {
		testenv.InVirtualTime(t, func(t *testing.T) {
			var sent []time.Time
			transport := roundTripper(func(*http.Request) (*http.Response, error) {
				sent = append(sent, time.Now())
				w := httptest.NewRecorder()
				switch {
				case len(sent) > 1:
					w.Header().Set("Idempotency-Replayed", "true")
				case c.Error != "":
					return nil, errors.New(c.Error)
				default:
					c.addHeaders(w.Header())
					w.WriteHeader(c.Status)
					_, _ = w.Write(c.bytes())
				}
				return w.Result(), nil
			})
			r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://service/charge", nil)
			if err != nil {
				t.Fatal(err)
			}
			_, err = client.Send(&http.Client{Transport: transport}, r, "k")
			advice := "done"
			if err != nil {
				advice = string(onced.AsProblem(err).Advice())
			} else if len(sent) > 1 {
				advice = "same_key"
			}
			if advice != c.Advice || len(sent) > 1 != c.Repeat {
				t.Errorf("got the advice %s after %d attempts: %v", advice, len(sent), err)
			}
			if c.RetryAfter != 0 && len(sent) > 1 && sent[1].Sub(sent[0]) != c.RetryAfter*time.Second {
				t.Errorf("the second attempt came after %v", sent[1].Sub(sent[0]))
			}
		})
	})
}

// responseCase is a case of responses.json.
type responseCase struct {
	Name    string
	Options struct {
		KeepHeaders  []string `json:"keep_headers"`
		MaxRequest   int64    `json:"max_request"`
		MaxResponse  int64    `json:"max_response"`
		OmitResponse bool     `json:"omit_response"`
		OnLapse      string   `json:"on_lapse"`
		Optional     bool
	}
	Client  *message // the request
	Reserve reply
	Handler *struct {
		message
		Throws bool
	}
	Calls []struct {
		Call    string
		Request struct {
			Token    float64
			Response *message
			Outcome  string
		}
		Reply reply
	}
	First, Replay *clientResponse
}

// clientResponse is what a client of the middleware expects.
type clientResponse struct {
	message
	Replayed    *bool
	Code, Retry string
}

func (c *clientResponse) check(t *testing.T, w *httptest.ResponseRecorder) {
	t.Helper()
	var problem struct{ Code, Retry string }
	_ = json.Unmarshal(w.Body.Bytes(), &problem) // fails if it is not a problem
	if problem.Code != c.Code || problem.Retry != c.Retry {
		t.Errorf("got code %q and retry %q, want %q and %q", problem.Code, problem.Retry, c.Code, c.Retry)
	}
	marker := ""
	if c.Replayed != nil {
		marker = strconv.FormatBool(*c.Replayed)
	}
	if got := w.Header().Get("Idempotency-Replayed"); got != marker {
		t.Errorf("got Idempotency-Replayed %q, want %q", got, marker)
	}
	c.message.check(t, w.Code, w.Header(), w.Body.Bytes())
}

func TestResponses(t *testing.T) {
	file := read(t, "responses.json")
	run(t, file.Cases, func(t *testing.T, c responseCase) {
		var stored map[string]any
		nodes := &cluster{accepted: file.Accepted, replies: func(i int, call nodeCall) reply {
			if i == 0 {
				return c.Reserve
			}
			if i > len(c.Calls) {
				body, _ := json.Marshal(map[string]any{"outcome": "replayed", "replayed": true, "response": stored, "expires_at": "2026-01-03T12:00:01.000Z"})
				return reply{Status: 200, Body: body}
			}
			stored, _ = call.body["response"].(map[string]any)
			return c.Calls[i-1].Reply
		}}
		keeper, err := client.New(client.Config{Nodes: nodes.start(t, 0)})
		if err != nil {
			t.Fatal(err)
		}
		defer keeper.Close(t.Context())
		options := client.Options{
			Account: client.SingleAccount("acme"), KeepHeaders: c.Options.KeepHeaders, Optional: c.Options.Optional,
			MaxRequest: c.Options.MaxRequest, MaxResponse: c.Options.MaxResponse, OmitResponse: c.Options.OmitResponse,
		}
		if c.Options.OnLapse == "retry" {
			options.OnLapse = onced.Retry
		}
		runs := 0
		handler := client.Middleware(keeper, options)(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			runs++
			if c.Handler == nil {
				t.Error("the handler runs")
				return
			}
			if c.Handler.Throws {
				panic("the handler fails")
			}
			c.Handler.addHeaders(w.Header())
			w.WriteHeader(c.Handler.Status)
			_, _ = w.Write(c.Handler.bytes())
		}))
		first := c.send(t, handler)
		if c.First != nil {
			c.First.check(t, first)
		}
		c.checkCalls(t, nodes.calls)
		if c.Replay != nil {
			c.Replay.check(t, c.send(t, handler))
		}
		if c.Handler != nil && runs != 1 {
			t.Errorf("the handler ran %d times", runs)
		}
	})
}

// send sends the client's request.
func (c responseCase) send(t *testing.T, handler http.Handler) *httptest.ResponseRecorder {
	request := message{Method: http.MethodPost}
	if c.Client != nil {
		request = *c.Client
	}
	r := httptest.NewRequestWithContext(t.Context(), request.Method, "/charge", bytes.NewReader(request.bytes()))
	if request.addHeaders(r.Header); c.Client == nil {
		r.Header.Set("Idempotency-Key", "k")
	}
	w := httptest.NewRecorder()
	defer func() {
		if p := recover(); p != nil && !c.Handler.Throws {
			panic(p)
		}
	}()
	handler.ServeHTTP(w, r)
	return w
}

// checkCalls compares the calls that the nodes have received.
func (c responseCase) checkCalls(t *testing.T, calls []nodeCall) {
	t.Helper()
	if n := max(len(calls)-1, 0); n != len(c.Calls) { // without the first reserve
		t.Fatalf("got %d calls, want %d: %v", n, len(c.Calls), calls)
	}
	for i, want := range c.Calls {
		got := calls[i+1]
		outcome, _ := got.body["outcome"].(string)
		if got.name != want.Call || outcome != want.Request.Outcome {
			t.Errorf("call %d: got %v", i, got)
		}
		if token := want.Request.Token; token != 0 && got.body["token"] != token {
			t.Errorf("call %d: got token %v, want %v", i, got.body["token"], token)
		}
		if want.Request.Response != nil {
			checkStored(t, *want.Request.Response, got.body["response"])
		}
	}
}

// checkStored compares a response that is stored with what the case expects.
func checkStored(t *testing.T, want message, stored any) {
	t.Helper()
	data, _ := json.Marshal(stored)
	var got message
	decode(t, data, &got)
	h := http.Header{}
	got.addHeaders(h)
	if got.BodyOmitted != want.BodyOmitted {
		t.Errorf("got body_omitted %t", got.BodyOmitted)
	}
	want.check(t, got.Status, h, got.bytes())
}

// TestFailover uses a Client whose first tries fail.
func TestFailover(t *testing.T) {
	file := read(t, "failover.json")
	run(t, file.Cases, func(t *testing.T, c struct {
		Name, Call     string
		Down           int
		Lease, Timeout duration
		Replies        []reply
		Result         struct {
			Token    onced.Token
			Replayed bool
			Status   int
			Code     onced.Code
		}
		Calls    int // 0 = any number
		Canceled bool
	}) {
		var tries, cancels []nodeCall
		nodes := &cluster{accepted: file.Accepted, replies: func(_ int, call nodeCall) reply {
			if c.Call != "release" && call.name == "release" {
				cancels = append(cancels, call)
				return reply{}
			}
			tries = append(tries, call)
			return c.Replies[min(len(tries), len(c.Replies))-1]
		}}
		k, err := client.New(client.Config{Nodes: nodes.start(t, c.Down), Timeout: time.Duration(c.Timeout)})
		if err != nil {
			t.Fatal(err)
		}
		id := onced.ID{Tenant: "acme", Key: "k"}
		var result onced.ReserveResult
		switch c.Call {
		case "reserve":
			result, err = k.Reserve(t.Context(), onced.ReserveRequest{ID: id, Lease: time.Duration(c.Lease)})
		case "complete":
			_, err = k.Complete(t.Context(), onced.CompleteRequest{ID: id, Token: 7, Response: &onced.Response{Status: 201}})
		case "release":
			err = k.Release(t.Context(), onced.ReleaseRequest{ID: id, Token: 7})
		case "renew":
			_, err = k.Renew(t.Context(), onced.RenewRequest{ID: id, Token: 7})
		default:
			t.Fatalf("unknown call %q", c.Call)
		}
		if err := k.Close(t.Context()); err != nil { // waits for the cancel
			t.Error(err)
		}
		status := 0
		if result.Record.Response != nil {
			status = result.Record.Response.Status
		}
		if onced.CodeOf(err) != c.Result.Code || result.Record.Token != c.Result.Token || result.Replayed != c.Result.Replayed || status != c.Result.Status {
			t.Errorf("got %+v, %v", result, err)
		}
		if c.Calls != 0 && len(tries) != c.Calls {
			t.Errorf("got %d calls, want %d", len(tries), c.Calls)
		}
		if canceled := len(cancels) > 0; canceled != c.Canceled {
			t.Errorf("canceled: %t, want %t", canceled, c.Canceled)
		}
		for _, call := range append(tries, cancels...) {
			if call.body["owner"] != tries[0].body["owner"] || call.body["token"] != tries[0].body["token"] {
				t.Errorf("got the calls %v, with several owners or tokens", tries)
			}
		}
	})
}

package client_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/lab/testenv"
)

func newKeeper() *fsmtest.Keeper {
	return fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) })
}

// charge is a handler that counts how often it runs.
type charge struct {
	runs atomic.Int64
	then http.HandlerFunc
}

func (c *charge) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.runs.Add(1)
	c.then(w, r)
}

// respondingWith returns a handler that always sends the same response.
func respondingWith(status int, body string, headers ...string) *charge {
	return &charge{then: func(w http.ResponseWriter, r *http.Request) {
		for i := 0; i < len(headers); i += 2 {
			w.Header().Add(headers[i], headers[i+1])
		}
		if status != 0 {
			w.WriteHeader(status)
		}
		if body != "" {
			_, _ = io.WriteString(w, body)
			w.(http.Flusher).Flush()
		}
	}}
}

func protect(keeper onced.Keeper, c *charge, tune ...func(*client.Options)) http.Handler {
	o := client.Options{Account: client.HeaderAccount("X-Account")}
	for _, f := range tune {
		f(&o)
	}
	return client.Middleware(keeper, o)(c)
}

// chargeRequest returns a request of the tenant acme. The key can be "".
func chargeRequest(ctx context.Context, key, body string) *http.Request {
	r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/charge?a=1", strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("X-Account", "acme")
	if key != "" {
		r.Header.Set("Idempotency-Key", key)
	}
	return r
}

func do(h http.Handler, r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

func TestMiddlewareOutcomes(t *testing.T) {
	for _, c := range []struct {
		name     string
		handler  *charge
		tune     func(*client.Options)
		status   int // of the first response
		again    int // of the second response
		code     string
		replayed bool
		runs     int64
	}{
		{"created", respondingWith(201, "{}"), nil, 201, 201, "", true, 1},
		{"no status", respondingWith(0, ""), nil, 200, 200, "", true, 1},
		{"no content", respondingWith(204, ""), nil, 204, 204, "", true, 1},
		{"a client's fault", respondingWith(422, "no"), nil, 422, 422, "", true, 1},
		{"unavailable", respondingWith(503, "busy"), nil, 503, 409, "outcome_unknown", false, 1},
		{"timeout", respondingWith(408, ""), nil, 504, 409, "outcome_unknown", false, 1},
		{"unavailable, not executed", respondingWith(503, "busy", "Onced-Outcome", "not-executed"), nil, 503, 503, "", false, 2},
		{"broken, executed", respondingWith(500, "oops", "Onced-Outcome", "executed"), nil, 500, 500, "", true, 1},
		{"created, unknown", respondingWith(201, "?", "Onced-Outcome", "unknown"), nil, 504, 409, "outcome_unknown", false, 1},
		{"contradictory outcomes", respondingWith(503, "", "Onced-Outcome", "not-executed", "Onced-Outcome", "not-executed"), nil, 503, 409, "outcome_unknown", false, 1},
		{"too many", respondingWith(429, ""), nil, 429, 429, "", false, 2},
		{"broken", respondingWith(500, "oops"), nil, 500, 409, "outcome_unknown", false, 1},
		{"broken, and kept", respondingWith(500, "oops"), func(o *client.Options) { o.Outcome = func(int) client.Outcome { return client.Executed } }, 500, 500, "", true, 1},
		{"too large", respondingWith(200, strings.Repeat("x", 100)), func(o *client.Options) { o.MaxResponse = 99 }, 200, 409, "response_not_kept", true, 1},
		{"truncated", &charge{then: func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "100")
			io.WriteString(w, "the first part")
		}}, nil, 504, 409, "outcome_unknown", false, 1},
		{"outcome after the headers", &charge{then: func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(201)
			w.Header().Set("Onced-Outcome", "not-executed") // too late, as in net/http
		}}, nil, 201, 201, "", true, 1},
		{"a status of its own", respondingWith(700, ""), nil, 700, 409, "outcome_unknown", false, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := protect(newKeeper(), c.handler, func(o *client.Options) {
				if c.tune != nil {
					c.tune(o)
				}
			})
			first, again := do(h, chargeRequest(t.Context(), "k", `{"a":1}`)), do(h, chargeRequest(t.Context(), `"k"`, `{ "a": 1 }`))
			if first.Code != c.status || again.Code != c.again || c.handler.runs.Load() != c.runs {
				t.Errorf("%d, then %d, after %d runs", first.Code, again.Code, c.handler.runs.Load())
			}
			if got := again.Header().Get("Idempotency-Replayed"); (got == "true") != c.replayed {
				t.Errorf("got Idempotency-Replayed %q", got)
			}
			if c.code == "" && again.Body.String() != first.Body.String() || !strings.Contains(again.Body.String(), c.code) {
				t.Errorf("%q, then %q", first.Body, again.Body)
			}
			if first.Header().Get("Onced-Outcome") != "" { // again can have it for a gateway
				t.Error("the client gets the header Onced-Outcome")
			}
			if strings.Contains(again.Body.String(), "token") {
				t.Errorf("the response contains the token: %s", again.Body)
			}
		})
	}
}

// TestMiddlewareReplay verifies that a replay has the headers of the first response, except for a few.
func TestMiddlewareReplay(t *testing.T) {
	handler := respondingWith(201, "<html>", "Location", "/charges/1", "Link", "<a>", "Link", "<b>", "Set-Cookie", "s=1", "Connection", "X-Hop", "X-Hop", "1", "Www-Authenticate", "Basic")
	h := protect(newKeeper(), handler, func(o *client.Options) { o.KeepHeaders = []string{"www-authenticate"} })
	first, again := do(h, chargeRequest(t.Context(), "k", "1")), do(h, chargeRequest(t.Context(), "k", "1"))
	for name, want := range map[string][2]string{
		"Location": {"/charges/1", "/charges/1"}, "Link": {"<a> <b>", "<a> <b>"}, "Set-Cookie": {"s=1", ""}, "X-Hop": {"", ""},
		"Www-Authenticate": {"Basic", "Basic"}, "Content-Type": {"text/html; charset=utf-8", "text/html; charset=utf-8"}, "Content-Length": {"6", "6"},
		"Idempotency-Replayed": {"false", "true"},
	} {
		got := [2]string{strings.Join(first.Header()[name], " "), strings.Join(again.Header()[name], " ")}
		if got != want {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
	if a, b := first.Header().Get("Idempotency-Expires"), again.Header().Get("Idempotency-Expires"); a == "" || a != b {
		t.Errorf("expires %q, then %q", a, b)
	}
}

// TestMiddlewareReplayEncoding verifies that a replay has a content encoding only if its client accepts
// it. Plain curl sends no Accept-Encoding and cannot decode a body.
func TestMiddlewareReplayEncoding(t *testing.T) {
	const plain = `{"charge":7}`
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	_, _ = io.WriteString(z, plain)
	_ = z.Close()
	h := protect(newKeeper(), respondingWith(201, packed.String(), "Content-Encoding", "gzip", "Content-Type", "application/json"))
	for _, c := range []struct{ accept, coding, body string }{
		{"gzip", "gzip", packed.String()}, {"gzip", "gzip", packed.String()}, {"identity", "", plain}, {"", "", plain},
	} {
		r := chargeRequest(t.Context(), "k", "1")
		if c.accept != "" {
			r.Header.Set("Accept-Encoding", c.accept)
		}
		if w := do(h, r); w.Header().Get("Content-Encoding") != c.coding || w.Body.String() != c.body {
			t.Errorf("Accept-Encoding %q: got %q %q", c.accept, w.Header().Get("Content-Encoding"), w.Body)
		}
	}
}

// TestMiddlewareRedirects uses an http.ServeMux that redirects a request to add a slash. The client
// repeats it with the same key, and the operation happens once, even if a retry starts at the first
// URL.
func TestMiddlewareRedirects(t *testing.T) {
	paid := respondingWith(201, "{}")
	mux := http.NewServeMux()
	mux.Handle("POST /charge/", paid)
	h := client.Middleware(newKeeper(), client.Options{Account: client.SingleAccount("acme")})(mux)
	server := httptest.NewServer(h)
	defer server.Close()
	for i, body := range []string{"1", "1", "2"} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, server.URL+"/charge", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Idempotency-Key", "k")
		resp, err := server.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		status, replayed := []int{201, 201, 409}[i], []string{"false", "true", ""}[i]
		if resp.StatusCode != status || resp.Header.Get("Idempotency-Replayed") != replayed || resp.Request.URL.Path != []string{"/charge/", "/charge/", "/charge"}[i] {
			t.Errorf("request %d ended at %s with %d, replayed: %s", i, resp.Request.URL, resp.StatusCode, resp.Header.Get("Idempotency-Replayed"))
		}
	}
	if paid.runs.Load() != 1 {
		t.Errorf("%d runs", paid.runs.Load())
	}
}

func TestMiddlewareErrors(t *testing.T) {
	handler := respondingWith(201, "")
	h := protect(newKeeper(), handler, func(o *client.Options) { o.MaxRequest = 10 })
	if w := do(h, chargeRequest(t.Context(), "used", "1")); w.Code != 201 {
		t.Fatal(w.Code)
	}
	nobody, twice := chargeRequest(t.Context(), "k", ""), chargeRequest(t.Context(), "k", "")
	nobody.Header.Del("X-Account")
	twice.Header.Add("X-Account", "other")
	for _, c := range []struct {
		name string
		r    *http.Request
		code onced.Code
	}{
		{"no key", chargeRequest(t.Context(), "", ""), onced.CodeKeyRequired},
		{"two keys", chargeRequest(t.Context(), "a,b", ""), onced.CodeKeyInvalid},
		{"nobody", nobody, onced.CodeUnauthenticated},
		{"two tenants", twice, onced.CodeInvalidRequest},
		{"too large", chargeRequest(t.Context(), "k", "12345678901"), onced.CodeRequestTooLarge},
		{"another payload", chargeRequest(t.Context(), "used", "2"), onced.CodeConflict},
	} {
		w := do(h, c.r)
		if info := c.code.Info(); w.Code != info.Status || !strings.Contains(w.Body.String(), `"code":"`+string(c.code)) {
			t.Errorf("%s: %d %s", c.name, w.Code, w.Body)
		}
	}
	if handler.runs.Load() != 1 {
		t.Errorf("%d runs", handler.runs.Load())
	}
}

// TestMiddlewareConflict verifies that the error names the pattern of the first request, but not its path.
func TestMiddlewareConflict(t *testing.T) {
	mux := http.NewServeMux()
	mux.Handle("/", respondingWith(200, ""))
	mux.Handle("/accounts/{id}/charge", respondingWith(201, ""))
	h := client.Middleware(newKeeper(), client.Options{Account: client.HeaderAccount("X-Account")})(mux)
	first := chargeRequest(t.Context(), "k", "1")
	first.URL.Path = "/accounts/s3cret/charge"
	if w := do(h, first); w.Code != 201 {
		t.Fatal(w.Code)
	}
	w := do(h, chargeRequest(t.Context(), "k", "1"))
	if body := w.Body.String(); w.Code != 409 || !strings.Contains(body, "(POST /accounts/{id}/charge)") || strings.Contains(body, "s3cret") {
		t.Errorf("%d %s", w.Code, body)
	}
}

// TestMiddlewareUnprotected verifies that unprotected requests run every time.
func TestMiddlewareUnprotected(t *testing.T) {
	handler := respondingWith(200, "")
	h := protect(newKeeper(), handler, func(o *client.Options) { o.Optional = true })
	get := chargeRequest(t.Context(), "k", "")
	get.Method = http.MethodGet
	for _, r := range []*http.Request{get, get, chargeRequest(t.Context(), "", ""), chargeRequest(t.Context(), "", "")} {
		if w := do(h, r); w.Code != 200 || w.Header().Get("Idempotency-Replayed") != "" {
			t.Errorf("%d %v", w.Code, w.Header())
		}
	}
	if handler.runs.Load() != 4 {
		t.Errorf("%d runs", handler.runs.Load())
	}
}

// TestMiddlewareTenants verifies that tenants do not share keys.
func TestMiddlewareTenants(t *testing.T) {
	handler := respondingWith(201, "")
	h := protect(newKeeper(), handler)
	other := chargeRequest(t.Context(), "k", "1")
	other.Header.Set("X-Account", "other")
	do(h, chargeRequest(t.Context(), "k", "1"))
	if w := do(h, other); w.Header().Get("Idempotency-Replayed") != "false" || handler.runs.Load() != 2 {
		t.Errorf("%v, %d runs", w.Header(), handler.runs.Load())
	}
}

// TestMiddlewareConcurrent verifies that only one of several simultaneous requests runs. The others
// fail or wait.
func TestMiddlewareConcurrent(t *testing.T) {
	for _, wait := range []time.Duration{0, time.Minute} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			handler := respondingWith(201, "one")
			respond := handler.then
			handler.then = func(w http.ResponseWriter, r *http.Request) { time.Sleep(2 * time.Second); respond(w, r) }
			h := protect(newKeeper(), handler, func(o *client.Options) { o.Wait = wait })
			statuses := make(chan int)
			for range 20 {
				go func() { statuses <- do(h, chargeRequest(t.Context(), "k", "1")).Code }()
			}
			count := map[int]int{}
			for range 20 {
				count[<-statuses]++
			}
			want := map[bool]int{true: 20, false: 1}[wait > 0]
			if handler.runs.Load() != 1 || count[201] != want || count[201]+count[409] != 20 {
				t.Errorf("wait %s: %d runs, statuses %v", wait, handler.runs.Load(), count)
			}
		})
	}
}

// TestMiddlewarePanic verifies that the outcome is unknown after a panic.
func TestMiddlewarePanic(t *testing.T) {
	handler := &charge{then: func(http.ResponseWriter, *http.Request) { panic("charged, and then") }}
	h := protect(newKeeper(), handler)
	func() {
		defer func() {
			if recover() != "charged, and then" {
				t.Error("the middleware swallowed the panic")
			}
		}()
		do(h, chargeRequest(t.Context(), "k", "1"))
	}()
	if w := do(h, chargeRequest(t.Context(), "k", "1")); w.Code != 409 || !strings.Contains(w.Body.String(), "outcome_unknown") || handler.runs.Load() != 1 {
		t.Errorf("%d %s after %d runs", w.Code, w.Body, handler.runs.Load())
	}
}

// TestMiddlewareDisconnect verifies that the operation continues and is stored if the client disconnects.
func TestMiddlewareDisconnect(t *testing.T) {
	ctx, hangUp := context.WithCancel(t.Context())
	handler := &charge{}
	handler.then = func(w http.ResponseWriter, r *http.Request) {
		hangUp()
		if r.Context().Err() != nil {
			t.Error("the handler's context ended when the client disconnected")
		}
		if body, err := io.ReadAll(r.Body); err != nil || string(body) != "1" {
			t.Errorf("the handler reads %q, %v", body, err)
		}
		w.WriteHeader(201)
	}
	h := protect(newKeeper(), handler)
	do(h, chargeRequest(ctx, "k", "1"))
	if w := do(h, chargeRequest(t.Context(), "k", "1")); w.Code != 201 || handler.runs.Load() != 1 {
		t.Errorf("%d after %d runs", w.Code, handler.runs.Load())
	}
}

// TestMiddlewareReservation verifies that the handler gets its token and attempt.
func TestMiddlewareReservation(t *testing.T) {
	handler := &charge{then: func(w http.ResponseWriter, r *http.Request) {
		if rec, ok := client.ReservationOf(r.Context()); !ok || rec.Token == 0 || rec.Attempt != 1 || rec.Key != "k" || rec.Tenant != "acme" {
			t.Errorf("%+v, %t", rec, ok)
		}
	}}
	do(protect(newKeeper(), handler), chargeRequest(t.Context(), "k", "1"))
	if _, ok := client.ReservationOf(t.Context()); ok {
		t.Error("got a reservation without the middleware")
	}
}

// TestMiddlewareUnavailable verifies that nothing runs without the cluster.
func TestMiddlewareUnavailable(t *testing.T) {
	keeper, handler := newKeeper(), respondingWith(201, "")
	keeper.SetDown("no majority")
	w := do(protect(keeper, handler), chargeRequest(t.Context(), "k", "1"))
	if w.Code != 503 || w.Header().Get("Retry-After") == "" || handler.runs.Load() != 0 {
		t.Errorf("%d %v after %d runs", w.Code, w.Header(), handler.runs.Load())
	}
}

// TestMiddlewareSlowStorage verifies that the client gets outcome_unknown if the response cannot be
// stored in time, and that the response is stored later.
func TestMiddlewareSlowStorage(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		keeper, handler := newKeeper(), respondingWith(201, "late")
		respond := handler.then
		handler.then = func(w http.ResponseWriter, r *http.Request) {
			keeper.SetDown("no majority")
			time.AfterFunc(25*time.Second, func() { keeper.SetDown("") })
			respond(w, r)
		}
		h := protect(keeper, handler)
		start := time.Now()
		w := do(h, chargeRequest(t.Context(), "k", "1"))
		if took := time.Since(start); w.Code != 504 || !strings.Contains(w.Body.String(), "outcome_unknown") || took < 25*time.Second {
			t.Errorf("%d %s after %s", w.Code, w.Body, took)
		}
		wantAdvice(t, w, onced.RetrySameKey)
		if again := do(h, chargeRequest(t.Context(), "k", "1")); again.Code != 201 || again.Body.String() != "late" || handler.runs.Load() != 1 {
			t.Errorf("again: %d %s after %d runs", again.Code, again.Body, handler.runs.Load())
		}
	})
}

// wantAdvice fails the test unless the response is an error with this advice.
func wantAdvice(t *testing.T, w *httptest.ResponseRecorder, want onced.Advice) {
	t.Helper()
	retry := want == onced.RetrySameKey
	if !strings.Contains(w.Body.String(), `"retry":"`+string(want)+`"`) || (w.Header().Get("Retry-After") != "") != retry {
		t.Errorf("got %v %s, want the advice %s", w.Header(), w.Body, want)
	}
}

// TestMiddlewareLostReservation verifies the advice to a client whose operation has ended, but whose key belongs to
// another attempt or to another request.
func TestMiddlewareLostReservation(t *testing.T) {
	for _, c := range []struct {
		name        string
		fingerprint func(onced.Record) string // of the new reservation
		want        onced.Advice
	}{
		{"another attempt is running", func(first onced.Record) string { return first.Fingerprint }, onced.RetrySameKey},
		{"another request has the key", func(onced.Record) string { return "another" }, onced.RetryStop},
	} {
		t.Run(c.name, func(t *testing.T) {
			keeper := newKeeper()
			handler := &charge{then: func(_ http.ResponseWriter, r *http.Request) {
				first, _ := client.ReservationOf(r.Context())
				if err := keeper.Release(r.Context(), onced.ReleaseRequest{ID: first.ID, Token: first.Token}); err != nil {
					t.Error(err)
				}
				if _, err := keeper.Reserve(r.Context(), onced.ReserveRequest{ID: first.ID, Fingerprint: c.fingerprint(first)}); err != nil {
					t.Error(err)
				}
			}}
			w := do(protect(keeper, handler), chargeRequest(t.Context(), "k", "1"))
			if w.Code != 504 {
				t.Errorf("status %d", w.Code)
			}
			wantAdvice(t, w, c.want)
		})
	}
}

// refusingKeeper refuses every reserve.
type refusingKeeper struct {
	onced.Keeper
	problem onced.Problem
}

func (k refusingKeeper) Reserve(context.Context, onced.ReserveRequest) (onced.ReserveResult, error) {
	return onced.ReserveResult{}, &k.problem
}

// TestMiddlewareHidesRecord verifies that no refusal contains the token, owner, or fingerprint of the record, and that
// the client is not blamed for a problem between the service and the cluster.
func TestMiddlewareHidesRecord(t *testing.T) {
	record := &onced.Record{State: onced.StateUnknown, Token: 987654321, Owner: "the-owner", Fingerprint: "the-fingerprint"}
	for _, info := range onced.Codes {
		keeper := refusingKeeper{newKeeper(), onced.Problem{Code: info.Code, Detail: "why", Record: record}}
		w := do(client.Middleware(keeper, client.Options{Account: client.SingleAccount("acme")})(respondingWith(201, "")), chargeRequest(t.Context(), "k", "1"))
		for _, secret := range []string{"987654321", "the-owner", "the-fingerprint"} {
			if strings.Contains(w.Body.String(), secret) {
				t.Errorf("%s: the response contains %s: %s", info.Code, secret, w.Body)
			}
		}
		want := info.Status
		if info.Status == 401 || info.Status == 403 || info.Code == onced.CodeStaleToken {
			want = 503
		}
		if w.Code != want {
			t.Errorf("%s: status %d, want %d", info.Code, w.Code, want)
		}
	}
}

// TestMiddlewareDescribesRequest verifies what an operator can see about an operation whose outcome is unknown.
func TestMiddlewareDescribesRequest(t *testing.T) {
	broken := func(w http.ResponseWriter, r *http.Request) { w.WriteHeader(500) }
	for _, c := range []struct {
		name    string
		pattern string
		around  bool // the middleware is around the mux, and not inside it
		handler http.HandlerFunc
		route   string
		reason  string
	}{
		{"pattern with a method", "POST /charge/{id}", false, broken, "POST /charge/{id}", "the handler responded with status 500"},
		{"pattern without a method", "/charge/", false, broken, "POST /charge/", "the handler responded with status 500"},
		{"around the mux", "POST /charge/{id}", true, broken, "POST /charge/{id}", "the handler responded with status 500"},
		{"no mux", "", false, broken, "", "the handler responded with status 500"},
		{"reported", "", false, func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Onced-Outcome", "unknown") },
			"", "the handler responded with status 200 and Onced-Outcome: unknown"},
		{"panic", "", false, func(http.ResponseWriter, *http.Request) { panic("no such card") }, "", "the handler panicked: no such card"},
		{"abort", "", false, func(http.ResponseWriter, *http.Request) { runtime.Goexit() }, "", "the handler called runtime.Goexit"},
	} {
		t.Run(c.name, func(t *testing.T) {
			keeper, mux := newKeeper(), http.NewServeMux()
			once := client.Middleware(keeper, client.Options{Account: client.SingleAccount("acme")})
			var h http.Handler = mux
			switch {
			case c.around:
				mux.Handle(c.pattern, c.handler)
				h = once(mux)
			case c.pattern == "":
				h = once(c.handler)
			default:
				mux.Handle(c.pattern, once(c.handler))
			}
			r := chargeRequest(t.Context(), "k", "1")
			r.URL.Path = "/charge/7 8"
			done := make(chan struct{})
			go func() {
				defer close(done)
				defer func() { _ = recover() }()
				h.ServeHTTP(httptest.NewRecorder(), r)
			}()
			<-done
			rec, err := keeper.Get(t.Context(), onced.GetRequest{ID: keyOf("k")})
			if err != nil || rec.Route != c.route || rec.Request != "POST /charge/7%208" || rec.UnknownReason != c.reason {
				t.Errorf("got %q, %q, %q, %v", rec.Route, rec.Request, rec.UnknownReason, err)
			}
		})
	}
}

// TestMiddlewareUnstoredRedirect verifies that a client never gets a redirect that would lead to a
// conflict.
func TestMiddlewareUnstoredRedirect(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		keeper, handler := newKeeper(), respondingWith(308, "", "Location", "/charge/")
		redirect := handler.then
		handler.then = func(w http.ResponseWriter, r *http.Request) {
			if handler.runs.Load() == 1 {
				keeper.SetDown("no majority")
				time.AfterFunc(25*time.Second, func() { keeper.SetDown("") })
			}
			redirect(w, r)
		}
		h := protect(keeper, handler)
		for i, want := range []int{504, 308} {
			if w := do(h, chargeRequest(t.Context(), "k", "1")); w.Code != want {
				t.Errorf("request %d: %d %s", i, w.Code, w.Body)
			}
		}
	})
}

// TestMiddlewareLease runs a handler for 100 seconds with a lease of 30 seconds, while renewals fail.
func TestMiddlewareLease(t *testing.T) {
	for _, c := range []struct {
		name    string
		policy  onced.OnLapse
		during  func(k *fsmtest.Keeper)
		lost    onced.Code    // passed to Options.Lost
		by      time.Duration // the latest time of the call
		stopped bool          // the handler's context ends
		status  int
	}{
		{"renewed", onced.Hold, func(*fsmtest.Keeper) {}, "", 0, false, 201},
		{"settled by an operator", onced.Hold, func(k *fsmtest.Keeper) {
			_, _ = k.Resolve(context.Background(), onced.ResolveRequest{ID: keyOf("k"), Response: &onced.Response{Status: 418}, Reason: "r", Force: true})
		}, onced.CodeAlreadyCompleted, 20 * time.Second, true, 418},
		{"no majority, hold", onced.Hold, func(k *fsmtest.Keeper) {
			k.SetDown("no majority")
			time.AfterFunc(50*time.Second, func() { k.SetDown("") })
		}, onced.CodeUnavailable, 30 * time.Second, false, 201},
		{"no majority, retry", onced.Retry, func(k *fsmtest.Keeper) {
			k.SetDown("no majority")
			time.AfterFunc(50*time.Second, func() { k.SetDown("") })
		}, onced.CodeUnavailable, 30 * time.Second, true, 201},
	} {
		t.Run(c.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				keeper, handler := newKeeper(), respondingWith(201, "")
				respond := handler.then
				var lost []onced.Code
				var lostAt time.Duration
				start := time.Now()
				handler.then = func(w http.ResponseWriter, r *http.Request) {
					c.during(keeper)
					select {
					case <-r.Context().Done():
						if !c.stopped || !errors.Is(context.Cause(r.Context()), client.ErrLost) {
							t.Errorf("the handler was stopped: %v", context.Cause(r.Context()))
						}
					case <-time.After(100 * time.Second):
						if c.stopped {
							t.Error("the handler was not stopped")
						}
					}
					respond(w, r)
				}
				h := protect(keeper, handler, func(o *client.Options) {
					o.OnLapse = c.policy
					o.CallTimeout = time.Minute
					o.Lost = func(_ *http.Request, p *onced.Problem) { lost, lostAt = append(lost, p.Code), time.Since(start) }
				})
				w := do(h, chargeRequest(t.Context(), "k", "1"))
				if w.Code != c.status {
					t.Errorf("status %d %s", w.Code, w.Body)
				}
				switch {
				case c.lost == "" && len(lost) != 0, c.lost != "" && (len(lost) != 1 || lost[0] != c.lost):
					t.Errorf("Lost was called with %v, want %q once", lost, c.lost)
				case lostAt > c.by || c.by == 30*time.Second && lostAt >= c.by:
					t.Errorf("Lost was called after %s", lostAt)
				}
			})
		})
	}
}

// TestHangingHandler verifies that a key does not remain in progress forever if the handler hangs.
func TestHangingHandler(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		k, ended := newKeeper(), make(chan bool)
		h := protect(k, &charge{then: func(_ http.ResponseWriter, r *http.Request) {
			<-r.Context().Done()
			<-ended
		}}, func(o *client.Options) { o.Timeout = time.Minute })
		go do(h, chargeRequest(t.Context(), "k", "x"))
		time.Sleep(2 * time.Minute)
		if rec, err := k.Get(t.Context(), onced.GetRequest{ID: keyOf("k")}); err != nil || rec.State != onced.StateUnknown || rec.Timeout != time.Minute {
			t.Errorf("%+v, %v", rec, err)
		}
		close(ended)
	})
}

// TestPanickingScope verifies that the lease ends if the Scope option panics for the target of a redirect.
func TestPanickingScope(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		k := newKeeper()
		h := protect(k, &charge{then: func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/", http.StatusTemporaryRedirect) }},
			func(o *client.Options) { o.Scope = func(r *http.Request) string { return r.URL.Path[1:2] } })
		func() {
			defer func() {
				if recover() == nil {
					t.Error("the option did not panic")
				}
			}()
			do(h, chargeRequest(t.Context(), "k", "x"))
		}()
		time.Sleep(time.Minute)
		if rec, err := k.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Scope: "c", Key: "k"}}); err != nil || rec.State != onced.StateUnknown {
			t.Errorf("%+v, %v", rec, err)
		}
	})
}

// TestParsedForm verifies that the fingerprint covers a form that an outer handler has parsed.
func TestParsedForm(t *testing.T) {
	h := protect(newKeeper(), respondingWith(201, ""))
	for i, amount := range []string{"10", "10", "99"} {
		r := chargeRequest(t.Context(), "k", "amount="+amount)
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		if err := r.ParseForm(); err != nil {
			t.Fatal(err)
		}
		if got, want := do(h, r).Code, []int{201, 201, 409}[i]; got != want {
			t.Errorf("request %d with the amount %s: got %d, want %d", i, amount, got, want)
		}
	}
}

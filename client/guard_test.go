package client_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/big"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/lab/testenv"
)

const (
	payPattern = "POST /orders/{order}/pay"
	payOrder7  = "POST /orders/7/pay"
)

var payment = onced.Guard{Label: "order", Name: "payment"}

// oncePerOrder adds a guard with the default name.
func oncePerOrder(o *client.Options) {
	o.Labels = func(r *http.Request) (client.Labels, error) { return client.Labels{"order": r.PathValue("order")}, nil }
	o.OncePer, o.Logger = onced.Guard{Label: "order"}, slog.New(slog.NewTextHandler(io.Discard, nil))
}

func logging(to io.Writer) func(*client.Options) {
	return func(o *client.Options) { o.Logger = slog.New(slog.NewTextHandler(to, nil)) }
}

// muxOf returns a ServeMux that has h for each pattern.
func muxOf(h http.Handler, patterns ...string) *http.ServeMux {
	mux := http.NewServeMux()
	for _, pattern := range patterns {
		mux.Handle(pattern, h)
	}
	return mux
}

// shop returns a service whose route for payments has a guard.
func shop(keeper onced.Keeper, c *charge, tune ...func(*client.Options)) http.Handler {
	return muxOf(protect(keeper, c, append([]func(*client.Options){oncePerOrder}, tune...)...), payPattern)
}

// requestTo returns a request of the tenant acme. line has its method, its path, and optionally its body.
func requestTo(line, key string) *http.Request {
	parts := strings.SplitN(line+" ", " ", 3)
	r := httptest.NewRequest(parts[0], parts[1], strings.NewReader(parts[2]))
	r.Header = chargeRequest(context.Background(), key, "").Header
	return r
}

// send sends a request, and checks the status and some parts of the body.
func send(t *testing.T, h http.Handler, line, key string, status int, parts ...string) *httptest.ResponseRecorder {
	t.Helper()
	w := do(h, requestTo(line, key))
	if w.Code != status {
		t.Errorf("%s with the key %q: got %d %s, want %d", line, key, w.Code, w.Body, status)
	}
	wantText(t, w.Body.String(), parts...)
	return w
}

func wantText(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("got %q, want it to contain %q", text, part)
		}
	}
}

func TestGuardRefusesSecondKey(t *testing.T) {
	memory, handler := clienttest.NewMemoryClient(), respondingWith(201, "ch_1")
	h := shop(memory, handler)
	send(t, h, payOrder7, "first-key", 201)
	w := send(t, h, "POST /%6Frders/%37/pay", "k", 409, "guard_already_done", `"stop"`)
	if text := fmt.Sprint(w.Header(), w.Body); strings.Contains(text, "first-key") || strings.Contains(text, "ch_1") || strings.Contains(text, "Replayed") {
		t.Errorf("got %s", text)
	}
	browser := requestTo(payOrder7, "k")
	browser.Header.Set("Sec-Fetch-Mode", "navigate")
	wantText(t, do(h, browser).Body.String(), "<!doctype html>", "guard_already_done")
	send(t, h, payOrder7, "first-key", 201, "ch_1")
	expectRuns(t, handler, 1)

	allow := onced.AllowRequest{ID: keyOf("first-key"), Reason: "it was refunded"}
	if _, err := memory.Allow(t.Context(), allow); err != nil {
		t.Fatal(err)
	}
	send(t, h, payOrder7, "k", 201)
	send(t, h, "POST /orders/8/pay", "l", 201)
	expectRuns(t, handler, 3)
}

func TestDefaultGuardName(t *testing.T) {
	const name = "POST /orders/{}/pay"
	same := func(h http.Handler) http.Handler { return h }
	for _, c := range []struct {
		pattern, line, scope string
		mount                func(http.Handler) http.Handler
		want                 string // "" = a name is required
	}{
		{payPattern, payOrder7, "", same, name},
		{payPattern, payOrder7, "shop", same, "shop " + name},
		{"POST \t /orders/{order}/pay/{$}", payOrder7 + "/", "", same, name},
		{"/orders/{order}/pay", "post /orders/7/pay", "", same, name},
		{payPattern, payOrder7, "", func(h http.Handler) http.Handler { return muxOf(h, "/orders/") }, name},
		{"/orders/{order}/", payOrder7, "", same, ""},
		{"/orders/{order}/{rest...}", payOrder7, "", same, ""},
		{payPattern, "POST /refunds/orders/7/pay", "", func(h http.Handler) http.Handler { return http.StripPrefix("/refunds", h) }, ""},
	} {
		t.Run(c.pattern, func(t *testing.T) {
			var log bytes.Buffer
			memory, handler := clienttest.NewMemoryClient(), respondingWith(201, "")
			scoped := func(o *client.Options) { o.Scope = func(*http.Request) string { return c.scope } }
			h := c.mount(muxOf(protect(memory, handler, oncePerOrder, scoped, logging(&log)), c.pattern))
			if c.want == "" {
				send(t, h, c.line, "k", 503)
				wantText(t, log.String(), "give the guard a Name")
				expectRuns(t, handler, 0)
				return
			}
			send(t, h, c.line, "k", 201)
			if got := recordOf(t, memory, c.scope).Subject.OncePer.Name; got != c.want {
				t.Errorf("got the name %q, want %q", got, c.want)
			}
		})
	}
}

// TestGuardWithoutPattern stands for a router that sets no pattern.
func TestGuardWithoutPattern(t *testing.T) {
	fromBody := func(o *client.Options) {
		o.Labels = func(r *http.Request) (client.Labels, error) {
			var body struct{ Order json.RawMessage }
			err := json.NewDecoder(r.Body).Decode(&body)
			return client.Labels{"order": body.Order}, err
		}
	}
	memory, echo := clienttest.NewMemoryClient(), &charge{then: func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }}
	send(t, protect(memory, echo, oncePerOrder, fromBody), `POST /pay {"order":7}`, "a", 503)
	h := protect(memory, echo, oncePerOrder, fromBody, func(o *client.Options) { o.OncePer = payment })
	send(t, h, `POST /pay {"order":7}`, "a", 200, `{"order":7}`)
	send(t, h, `POST /pay {"order":"7"}`, "b", 409, "guard_already_done")
	for _, body := range []string{`{}`, `{"order":null}`, `{"order":7.5}`, `{"order":"undefined"}`} {
		send(t, h, "POST /pay "+body, "b", 400, "invalid_request", "label order")
	}
	send(t, h, "POST /pay {", "b", 503)
	expectRuns(t, echo, 1)
}

// TestEscapedPathValue takes the value from the escaped path, as some routers do.
func TestEscapedPathValue(t *testing.T) {
	h := shop(newKeeper(), respondingWith(201, ""), func(o *client.Options) {
		o.Labels = func(r *http.Request) (client.Labels, error) {
			return client.Labels{"order": strings.Split(r.URL.EscapedPath(), "/")[2]}, nil
		}
	})
	send(t, h, payOrder7, "a", 201)
	send(t, h, "POST /orders/%37/pay", "b", 409, "guard_already_done")
}

// listing gives only these patterns a guard.
func listing(guard onced.Guard, patterns ...string) func(*client.Options) {
	return func(o *client.Options) {
		oncePerOrder(o)
		o.Routes = map[string]client.Route{}
		for _, pattern := range patterns {
			o.Routes[pattern] = client.Route{Labels: o.Labels, OncePer: guard}
		}
		o.Labels, o.OncePer = nil, onced.Guard{}
	}
}

// TestRoutesNeedNoRouter has a handler whose routes the middleware cannot see, as behind middleware for logging.
func TestRoutesNeedNoRouter(t *testing.T) {
	asChi := func(prefix string, h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { r.Pattern = prefix + "/*"; h.ServeHTTP(w, r) })
	}
	for _, c := range []struct {
		prefix, pattern string
		mount           func(string, http.Handler) http.Handler
		needsName       bool
	}{
		{"", payPattern, http.StripPrefix, false},
		{"/api", "POST /api/orders/{order}/pay", http.StripPrefix, false},
		{"/api", payPattern, http.StripPrefix, true},
		{"/api", payPattern, asChi, true},
	} {
		handler := respondingWith(201, "")
		h := c.mount(c.prefix, protect(newKeeper(), handler, listing(onced.Guard{Label: "order"}, c.pattern)))
		if c.needsName {
			send(t, h, "POST /api/orders/7/pay", "a", 503)
			h = c.mount(c.prefix, protect(newKeeper(), handler, listing(payment, c.pattern)))
		}
		send(t, h, "POST "+c.prefix+"/orders/7/pay", "a", 201)
		for _, path := range []string{"/orders/7/pay", "/orders/7/pay/", "/orders//7/pay", "/%6Frders/%37/pay", "/orders/7%2Fpay", "/orders/7/pay.json"} {
			send(t, h, "POST "+c.prefix+path, "b", 409, "guard_already_done")
		}
		send(t, h, "post "+c.prefix+"/orders/7/pay", "c", 409, "guard_already_done")
		send(t, h, "POST "+c.prefix+"/orders/7/note", "b", 201)
		expectRuns(t, handler, 2)
	}
}

func TestRouteWithFinalSlash(t *testing.T) {
	h := protect(newKeeper(), respondingWith(201, ""), listing(payment, payPattern+"/{$}"))
	send(t, h, payOrder7+"/", "a", 201)
	send(t, h, payOrder7, "b", 409, "guard_already_done")
}

func TestRouteKeepsTheOtherOptions(t *testing.T) {
	h := shop(newKeeper(), respondingWith(201, ""), func(o *client.Options) { o.Routes = map[string]client.Route{payPattern: {OneAtATime: payment}} })
	send(t, h, payOrder7, "a", 201)
	send(t, h, payOrder7, "b", 409, "guard_already_done")
}

func TestGuardsOfSeveralRoutes(t *testing.T) {
	o := client.Options{Account: client.HeaderAccount("X-Account"), Optional: true}
	listing(onced.Guard{Label: "order"}, payPattern, "POST /orders/{order}/refund", "POST /gifts/{order}/pay")(&o)
	handler := respondingWith(201, "")
	mux := muxOf(handler, "POST /orders", payPattern, "POST /orders/{order}/refund")
	mux.Handle("/gifts/", muxOf(handler, "POST /gifts/{order}/pay"))
	h := client.Middleware(clienttest.NewMemoryClient(), o)(mux)
	send(t, h, "POST /orders", "a", 201)
	send(t, h, "POST /orders", "", 201)
	send(t, h, "POST /missing", "b", 404)
	send(t, h, "POST //orders/7/pay", "c", 307)
	for i, line := range []string{payOrder7, "POST /orders/7/refund", "POST /gifts/7/pay"} {
		send(t, h, line, "", 400, "idempotency_key_required")
		send(t, h, line, fmt.Sprint("first-", i), 201)
		send(t, h, line, "second", 409, "guard_already_done")
	}
	expectRuns(t, handler, 5)
}

func TestNoRequestEscapesItsGuard(t *testing.T) {
	memory, handler := clienttest.NewMemoryClient(), respondingWith(201, "")
	optional := func(o *client.Options) { o.Optional = true }
	noKey := func(o *client.Options) { o.Key = func(*http.Request) (string, error) { return "", nil } }
	send(t, shop(memory, handler, optional), payOrder7, "", 400, "idempotency_key_required")
	send(t, shop(memory, handler, optional, noKey), payOrder7, "", 400, "idempotency_key_required")

	anyMethod := muxOf(protect(memory, handler, oncePerOrder), "/orders/{order}/pay")
	send(t, anyMethod, "PUT /orders/7/pay", "k", 503)

	// The outer middleware has reserved the key without the guard.
	guarded := &charge{then: shop(memory, handler).ServeHTTP}
	send(t, protect(memory, guarded), payOrder7, "k", 503)
	expectRuns(t, handler, 0)

	send(t, anyMethod, "GET /orders/7/pay", "", 201)
	send(t, shop(memory, guarded), payOrder7, "k", 201)
	expectRuns(t, handler, 2)
}

func TestLabelsAloneDoNotFailRequests(t *testing.T) {
	many := client.Labels{"no name": 1, "flag": true}
	for i := range 20 {
		many[fmt.Sprint("l", i)] = i
	}
	for want, labels := range map[int]func(*http.Request) (client.Labels, error){
		0:               func(*http.Request) (client.Labels, error) { panic("oops") },
		onced.MaxLabels: func(*http.Request) (client.Labels, error) { return many, nil },
	} {
		memory := clienttest.NewMemoryClient()
		expect(t, protect(memory, respondingWith(201, ""), func(o *client.Options) { o.Labels = labels }), 201)
		if s := recordOf(t, memory, "").Subject; (s == nil) != (want == 0) || s != nil && len(s.Labels) != want {
			t.Errorf("got %+v, want %d labels", s, want)
		}
	}
}

func TestMistakesInGuards(t *testing.T) {
	for want, tune := range map[string]func(*client.Options){
		"requires the option Labels": func(o *client.Options) { o.Labels = nil },
		"requires a Label":           func(o *client.Options) { o.OncePer = onced.Guard{Name: "payment"} },
		"name of the label":          func(o *client.Options) { o.OncePer.Label = "path:order" },
		"name of the guard":          func(o *client.Options) { o.OncePer.Name = "a\nb" },
		"another name":               func(o *client.Options) { o.OneAtATime.Label = "customer" },
		`has "POST /orders/:order"`:  listing(payment, "POST /orders/:order"),
		`has "PUT /orders/{order}"`:  listing(payment, "PUT /orders/{order}"),
		`has "/orders/{order}"`:      listing(payment, "/orders/{order}"),
		`the route "POST /pay"`:      listing(onced.Guard{Name: "payment"}, "POST /pay"),
	} {
		t.Run(want, func(t *testing.T) {
			defer func() { wantText(t, fmt.Sprint(recover()), want) }()
			shop(newKeeper(), nil, tune)
		})
	}
}

func TestGuardWaitsForItsTurn(t *testing.T) {
	withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
		refund := &charge{then: func(http.ResponseWriter, *http.Request) { time.Sleep(5 * time.Second) }}
		inTurn := func(o *client.Options) { o.OncePer, o.OneAtATime = onced.Guard{}, o.OncePer }
		began := time.Now()
		var first sync.WaitGroup
		first.Go(func() { send(t, shop(c, refund, inTurn), payOrder7, "a", 200) })
		synctest.Wait()
		send(t, shop(c, refund, inTurn), payOrder7, "b", 409, "guard_in_progress", `"same_key"`)
		send(t, shop(c, refund, inTurn, func(o *client.Options) { o.Wait = time.Minute }), payOrder7, "b", 200)
		if first.Wait(); time.Since(began) < 10*time.Second {
			t.Errorf("both ran within %s", time.Since(began))
		}
	})
}

// counts is a keeper that adds up the results of observed requests.
type counts struct {
	onced.Keeper
	mu      sync.Mutex
	results map[reports.ObservedResult]uint64
}

func (c *counts) Report(_ context.Context, r reports.Report) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, count := range r.Observed {
		c.results[count.Result] += count.Count
	}
	return nil
}

func TestObservedGuard(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		keeper, handler := &counts{Keeper: newKeeper(), results: map[reports.ObservedResult]uint64{}}, respondingWith(402, "", "Onced-Outcome", "executed")
		h := shop(keeper, handler, observing, func(o *client.Options) { o.Optional = true })
		for _, key := range []string{"a", "b", "b", ""} {
			send(t, h, payOrder7, key, 402)
		}
		send(t, h, "POST /orders/null/pay", "c", 402)
		time.Sleep(time.Minute)
		send(t, shop(keeper, handler), payOrder7, "d", 409, "guard_already_done")
		expectRuns(t, handler, 5)
		keeper.mu.Lock()
		defer keeper.mu.Unlock()
		wantText(t, fmt.Sprint(keeper.results), "map[first:1 guarded:1 refused:2 replayed:1]")
	})
}

func TestGuardInBatch(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		c := newCombining(t, newNetwork(always(deliver))).fill()
		defer c.finish()
		h := shop(c.Client, respondingWith(201, ""))
		send(t, h, payOrder7, "a", 201)
		send(t, h, payOrder7, "b", 409, "guard_already_done", `"stop"`)
		c.wantSent("once_per", "/v1/batch", "/v1/batch")
	})
}

// TestOldNodeFailsClosed renames the field, so that the node refuses it as one of an earlier release does.
func TestOldNodeFailsClosed(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(always(deliver))
		n.handler = withoutField(n.handler, "labels")
		c := newCombining(t, n).fill()
		defer c.finish()
		var log bytes.Buffer
		handler := respondingWith(201, "")
		send(t, shop(c.Client, handler, logging(&log)), payOrder7, "k", 503)
		c.wantSent("once_per", "/v1/batch", "/v1/keys/k/reserve")
		wantText(t, log.String(), "too old")
		expectRuns(t, handler, 0)
	})
}

// withoutField returns a node that does not know a field of requests.
func withoutField(node http.Handler, field string) http.Handler {
	other := "X" + field[1:]
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(bytes.ReplaceAll(body, []byte(`"`+field+`"`), []byte(`"`+other+`"`))))
		response := do(node, r)
		for name, values := range response.Header() {
			w.Header()[name] = values
		}
		w.WriteHeader(response.Code)
		_, _ = w.Write(bytes.ReplaceAll(response.Body.Bytes(), []byte(other), []byte(field)))
	})
}

// payOnce pays order 7 with the result of a function.
func payOnce(ctx context.Context, keeper onced.Keeper, key string, fn func() error) (int, error) {
	return client.Once(ctx, keeper, key, func(context.Context, client.Attempt) (int, error) { return 1, fn() },
		&client.OnceOptions[int]{Labels: client.Labels{"order": 7}, OncePer: payment})
}

func succeed() error { return nil }

// TestInnerRefusal sends a request while another key is paying, and repeats it after that key was released.
func TestInnerRefusal(t *testing.T) {
	conflict := func(w http.ResponseWriter, _ *http.Request, _ error) bool { w.WriteHeader(409); return true }
	released := func(w http.ResponseWriter, _ *http.Request, err error) bool {
		w.Header().Set("Onced-Outcome", "not-executed")
		client.WriteError(w, err)
		return true
	}
	marked := func(w http.ResponseWriter, r *http.Request, err error) bool {
		w.Header().Set("Onced-Outcome", "executed")
		return conflict(w, r, err)
	}
	for name, c := range map[string]struct {
		respond func(http.ResponseWriter, *http.Request, error) bool
		tune    func(*client.Options)
		again   int
	}{
		"WriteRefusal":                {client.WriteRefusal, func(*client.Options) {}, 200},
		"WriteError with a header":    {released, oncePerOrder, 200},
		"a status with steps":         {conflict, withSteps, 200},
		"a status after an effect":    {marked, oncePerOrder, 409},
		"a status without a promise ": {conflict, func(*client.Options) {}, 409},
	} {
		t.Run(name, func(t *testing.T) {
			memory := clienttest.NewMemoryClient()
			h := muxOf(protect(memory, &charge{then: func(w http.ResponseWriter, r *http.Request) {
				if _, err := payOnce(r.Context(), memory, "inner", succeed); err != nil && !c.respond(w, r, err) {
					t.Errorf("got %v", err)
				}
			}}, c.tune), payPattern)
			_, _ = payOnce(t.Context(), memory, "other", func() error {
				send(t, h, payOrder7, "k", 409)
				return client.ErrNotExecuted
			})
			send(t, h, payOrder7, "k", c.again)
		})
	}
}

// TestInnerRefusalInFunction verifies that only the outer function can say that it has had no effect.
func TestInnerRefusalInFunction(t *testing.T) {
	for want, promise := range map[onced.State]error{onced.StateAbsent: client.ErrNotExecuted, onced.StateUnknown: nil} {
		memory := clienttest.NewMemoryClient()
		_, _ = payOnce(t.Context(), memory, "other", succeed)
		_, err := client.Once(t.Context(), memory, "k", func(ctx context.Context, _ client.Attempt) (int, error) {
			_, err := payOnce(ctx, memory, "inner", succeed)
			return 0, errors.Join(promise, err)
		}, &client.OnceOptions[int]{Account: "acme"})
		code := map[onced.State]onced.Code{onced.StateAbsent: onced.CodeGuardDone, onced.StateUnknown: onced.CodeOutcomeUnknown}[want]
		if wantCode(t, err, code); recordOf(t, memory, "").State != want {
			t.Errorf("got %+v, want %v", recordOf(t, memory, ""), want)
		}
	}
}

// TestRefusalBehindAnotherMiddleware uses an outer middleware with its own records, like a gateway.
func TestRefusalBehindAnotherMiddleware(t *testing.T) {
	memory := clienttest.NewMemoryClient()
	inner := shop(memory, respondingWith(201, ""), func(o *client.Options) { o.OncePer, o.Scope = payment, func(*http.Request) string { return "inner" } })
	h := protect(memory, &charge{then: inner.ServeHTTP})
	send(t, inner, payOrder7, "other", 201)
	send(t, h, payOrder7, "k", 409, "guard_already_done")
	if rec := recordOf(t, memory, ""); rec.State != onced.StateAbsent {
		t.Errorf("got %+v", rec)
	}
}

func TestLoginAsTheTenant(t *testing.T) {
	for across, want := range map[bool]int{false: http.StatusServiceUnavailable, true: http.StatusCreated} {
		for _, tenant := range []func(*http.Request) (string, error){client.HeaderAccount("Authorization"), client.SingleAccount("token")} {
			r := requestTo(payOrder7, "k")
			r.Header.Set("Authorization", "Bearer token")
			h := shop(clienttest.NewMemoryClient(), respondingWith(201, ""), func(o *client.Options) { o.Account, o.OncePer.AcrossAccounts = tenant, across })
			if w := do(h, r); w.Code != want {
				t.Errorf("across accounts %t: got %d %s, want %d", across, w.Code, w.Body, want)
			}
		}
	}
}

func TestJoinedCallsCannotEscapeGuard(t *testing.T) {
	handler := respondingWith(201, "")
	labels := func(*http.Request) (client.Labels, error) { return client.Labels{"order": "7"}, nil }
	h := protect(newKeeper(), handler, logging(io.Discard), func(o *client.Options) {
		o.Routes = map[string]client.Route{
			"POST /api/trpc/order.pay": {Labels: labels, OncePer: payment},
			"POST /api/trpc/track":     {Labels: labels},
		}
	})
	for _, h := range []http.Handler{h, http.StripPrefix("/api", h)} {
		for _, calls := range []string{"order.pay,track", "track,order.pay?batch=1", "a%2Corder.pay,b/", "order.pay,order.pay"} {
			send(t, h, "POST /api/trpc/"+calls, "a", 400, "invalid_request", "ambiguous")
		}
	}
	expectRuns(t, handler, 0)
	send(t, h, "POST /api/trpc/track,search", "a", 201)
	send(t, h, "POST /api/trpc/order.pay", "b", 201)
	for _, suffix := range []string{".json", ".xml"} {
		send(t, h, "POST /api/trpc/order.pay"+suffix, "c", 409, "guard_already_done")
	}
}

// Programs compare these types, and use them as the keys of maps.
var _ map[struct {
	client.Attempt
	question client.Question
	stage    clienttest.Stage
	reserve  onced.ReserveRequest
	list     onced.ListRequest
}]bool

type uuid [2]byte

func (u uuid) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%x", u[:]), nil }

func TestLabelValues(t *testing.T) {
	type orderID string
	for want, values := range map[string][]any{
		"7":        {7, uint8(7), 7.0, "7", orderID("7"), new(7), time.July, big.NewInt(7), json.Number("7.0"), json.RawMessage(`"7"`)},
		"12345678": {12345678.0},
		"0":        {0, math.Copysign(0, -1)},
		"0a0b":     {uuid{10, 11}, &uuid{10, 11}},
		"":         {nil, (*int)(nil), uuid{}, "<nil>", math.NaN(), math.Inf(1), float64(1 << 53), float32(7), []byte("7"), json.Number("1e3"), time.Now(), "\xff"},
	} {
		for _, value := range values {
			memory := clienttest.NewMemoryClient()
			_, err := client.Once(t.Context(), memory, "k", func(context.Context, client.Attempt) (int, error) { return 1, nil },
				&client.OnceOptions[int]{Account: "acme", Labels: client.Labels{"order": value}, OncePer: payment})
			if want == "" {
				wantCode(t, err, onced.CodeInvalidRequest)
			} else if s := recordOf(t, memory, "").Subject; !s.HasLabel("order", want) {
				t.Errorf("%#v: got %+v and %v, want %q", value, s, err, want)
			}
		}
	}
}

package stripetest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stripe/stripe-go/v87"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/gateway"
)

// fakeAPI is a fake of Stripe's API that executes every request, even if it is repeated. Its response depends
// on the amount.
type fakeAPI struct {
	mu       sync.Mutex
	requests int // to create a payment
	charges  int

	rejectsKey atomic.Bool // the API key is not valid

	started, finish chan struct{} // of a request for amountSlow
}

const (
	amountInvalid    = 400
	amountDeclined   = 402
	amountBusy       = 429 // a lock timeout for the first request
	amountBroken     = 500
	amountBrokenPage = 502 // the error page of a proxy
	amountClosed     = 520 // charges, then closes the connection
	amountSlow       = 700
)

// ServeHTTP implements http.Handler.
func (s *fakeAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet {
		fmt.Fprint(w, `{"id":"pi_1","object":"payment_intent"}`)
		return
	}
	if s.rejectsKey.Load() {
		http.Error(w, `{"error":{"type":"invalid_request_error","message":"Invalid API Key provided."}}`, http.StatusUnauthorized)
		return
	}
	raw, _ := io.ReadAll(r.Body)
	form, _ := url.ParseQuery(string(raw))
	s.mu.Lock()
	s.requests++
	first := s.requests == 1
	s.mu.Unlock()
	status, body := http.StatusOK, ""
	switch amount := form.Get("amount"); amount {
	case fmt.Sprint(amountInvalid):
		status, body = 400, `{"error":{"type":"invalid_request_error","message":"This PaymentIntent cannot be confirmed."}}`
	case fmt.Sprint(amountDeclined):
		status, body = 402, `{"error":{"type":"card_error","code":"card_declined","decline_code":"generic_decline","message":"Your card was declined."}}`
	case fmt.Sprint(amountBusy):
		if first {
			status, body = 429, `{"error":{"type":"invalid_request_error","code":"lock_timeout","message":"This object cannot be accessed right now."}}`
		}
	case fmt.Sprint(amountBroken):
		status, body = 500, `{"error":{"type":"api_error","message":"Something went wrong."}}`
	case fmt.Sprint(amountBrokenPage):
		status, body = 502, `<html>Bad Gateway</html>`
	case fmt.Sprint(amountSlow):
		close(s.started)
		<-s.finish
	}
	if body == "" {
		body = s.charge(form.Get("amount"))
	}
	if form.Get("amount") == fmt.Sprint(amountClosed) {
		panic(http.ErrAbortHandler)
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	io.WriteString(w, body)
}

func (s *fakeAPI) charge(amount string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.charges++
	return fmt.Sprintf(`{"id":"pi_%d","object":"payment_intent","amount":%s,"currency":"eur"}`, s.charges, amount)
}

// testClient is the official client, connected to a gateway and a fake API.
type testClient struct {
	t       *testing.T
	api     *fakeAPI
	keeper  *fsmtest.Keeper
	client  *stripe.Client
	refuse  atomic.Pointer[onced.Problem] // the error for each reserve
	sent    atomic.Int32                  // requests of the client
	drop    atomic.Int32                  // the number of responses that are lost next
	address string
}

// Reserve implements onced.Keeper.
func (k refusingKeeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	if p := k.client.refuse.Load(); p != nil {
		return onced.ReserveResult{}, p
	}
	return k.Keeper.Reserve(ctx, r)
}

// refusingKeeper is a Keeper that can refuse reserves.
type refusingKeeper struct {
	onced.Keeper
	client *testClient
}

// RoundTrip implements http.RoundTripper. It sends the client's requests to the gateway.
func (w *testClient) RoundTrip(r *http.Request) (*http.Response, error) {
	w.sent.Add(1)
	resp, err := http.DefaultTransport.RoundTrip(r)
	if err != nil || w.drop.Add(-1) < 0 {
		return resp, err
	}
	io.Copy(io.Discard, resp.Body)
	resp.Body.Close()
	return nil, errors.New("the connection was reset")
}

// start starts a gateway and a fake API. The client retries twice without waiting.
func start(t *testing.T) *testClient {
	t.Helper()
	return startWith(t, gateway.Route{Match: "POST /v1/*", Contract: "stripe", Key: "optional"})
}

func startWith(t *testing.T, route gateway.Route) *testClient {
	t.Helper()
	w := &testClient{t: t, api: &fakeAPI{started: make(chan struct{}), finish: make(chan struct{})}, keeper: fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) })}
	upstream := httptest.NewServer(w.api)
	t.Cleanup(upstream.Close)
	config := gateway.Config{Upstream: upstream.URL, Tenant: "authorization", Routes: []gateway.Route{route}}
	g, err := gateway.New(config, gateway.Deps{Keeper: refusingKeeper{w.keeper, w}, Secret: []byte("a secret of thirty-two bytes, or so"), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := g.Server(config)
	go server.Serve(ln)
	t.Cleanup(func() {
		server.Close()
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		g.Drain(ctx)
	})
	w.address = "http://" + ln.Addr().String()
	w.client = w.newClient("sk_test_one")
	return w
}

// newClient returns an official client with another API key.
func (w *testClient) newClient(key string) *stripe.Client {
	backends := stripe.NewBackendsWithConfig(&stripe.BackendConfig{
		URL: stripe.String(w.address), HTTPClient: &http.Client{Transport: w, Timeout: 20 * time.Second}, MaxNetworkRetries: stripe.Int64(2),
		LeveledLogger: &stripe.LeveledLogger{Level: stripe.LevelNull},
	})
	backends.API.(*stripe.BackendImplementation).SetNetworkRetriesSleep(false)
	return stripe.NewClient(key, stripe.WithBackends(backends))
}

// create creates a payment. If key is "", the client generates one.
func (w *testClient) create(key string, amount int64) (*stripe.PaymentIntent, error) {
	return createWith(w.client, key, amount)
}

func createWith(client *stripe.Client, key string, amount int64) (*stripe.PaymentIntent, error) {
	params := &stripe.PaymentIntentCreateParams{Amount: stripe.Int64(amount), Currency: stripe.String("eur")}
	if key != "" {
		params.SetIdempotencyKey(key)
	}
	return client.V1PaymentIntents.Create(context.Background(), params)
}

// expect fails the test unless the API has received this number of requests and created this number of charges.
func (w *testClient) expect(requests, charges int) {
	w.t.Helper()
	w.api.mu.Lock()
	defer w.api.mu.Unlock()
	if w.api.requests != requests || w.api.charges != charges {
		w.t.Fatalf("the API received %d requests and charged %d times, want %d and %d", w.api.requests, w.api.charges, requests, charges)
	}
}

// stripeError returns the client's error. It fails the test unless the client has recognized it.
func stripeError(t *testing.T, err error) *stripe.Error {
	t.Helper()
	var e *stripe.Error
	if !errors.As(err, &e) {
		t.Fatalf("the client returned the error %T %v, want a *stripe.Error", err, err)
	}
	return e
}

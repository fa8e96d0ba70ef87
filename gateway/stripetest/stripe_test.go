package stripetest

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stripe/stripe-go/v87"

	"github.com/onced/onced"
)

func TestReplay(t *testing.T) {
	w := start(t)
	first, err := w.create("order-1", 1299)
	if err != nil {
		t.Fatal(err)
	}
	again, err := w.create("order-1", 1299)
	if err != nil {
		t.Fatal(err)
	}
	if first.ID != "pi_1" || again.ID != first.ID || again.Amount != 1299 {
		t.Fatalf("the first payment is %s, the second %s", first.ID, again.ID)
	}
	for want, got := range map[string]string{"false": first.LastResponse.Header.Get("Idempotent-Replayed"), "true": again.LastResponse.Header.Get("Idempotent-Replayed")} {
		if got != want {
			t.Errorf("Idempotent-Replayed is %q, want %q", got, want)
		}
	}
	if got := again.LastResponse.Header["Idempotency-Replayed"]; got != nil {
		t.Errorf("the response has the marker of the other contracts: %q", got)
	}
	w.expect(1, 1)
}

// TestLostResponse verifies that the client's automatic retries use the same key.
func TestLostResponse(t *testing.T) {
	w := start(t)
	w.drop.Store(2)
	got, err := w.create("", 1299)
	if err != nil {
		t.Fatal(err)
	}
	if got.ID != "pi_1" || got.LastResponse.Header.Get("Idempotent-Replayed") != "true" || w.sent.Load() != 3 {
		t.Fatalf("got %s after %d requests, %v", got.ID, w.sent.Load(), got.LastResponse.Header)
	}
	w.expect(1, 1)
	if _, err := w.create("", 1299); err != nil { // with a new key
		t.Fatal(err)
	}
	w.expect(2, 2)
}

func TestConflict(t *testing.T) {
	w := start(t)
	if _, err := w.create("order-1", 1299); err != nil {
		t.Fatal(err)
	}
	_, err := w.create("order-1", 9999)
	var e *stripe.IdempotencyError
	if got := stripeError(t, err); got.Type != stripe.ErrorTypeIdempotency || got.HTTPStatusCode != 400 || got.Msg == "" || !errors.As(err, &e) {
		t.Fatalf("the client returned %v", err)
	}
	if w.sent.Load() != 2 {
		t.Fatalf("the client sent %d requests, want 2", w.sent.Load())
	}
	w.expect(1, 1)
}

func TestKeyInUse(t *testing.T) {
	w := start(t)
	type result struct {
		intent *stripe.PaymentIntent
		err    error
	}
	first := make(chan result, 1)
	go func() {
		intent, err := w.create("order-1", amountSlow)
		first <- result{intent, err}
	}()
	<-w.api.started
	_, err := w.create("order-1", amountSlow)
	if got := stripeError(t, err); got.Code != stripe.ErrorCodeIdempotencyKeyInUse || got.HTTPStatusCode != 409 || got.LastResponse.Header.Get("Retry-After") != "1" || got.LastResponse.Header.Get("Stripe-Should-Retry") != "true" {
		t.Fatalf("the client returned %v", err)
	}
	close(w.api.finish)
	if r := <-first; r.err != nil || r.intent.ID != "pi_1" {
		t.Fatalf("the first request returned %+v and error %v", r.intent, r.err)
	}
	if again, err := w.create("order-1", amountSlow); err != nil || again.ID != "pi_1" {
		t.Fatalf("the duplicate returned %+v and error %v", again, err)
	}
	w.expect(1, 1)
}

func TestReplayedDecline(t *testing.T) {
	w := start(t)
	for range 2 {
		_, err := w.create("order-1", amountDeclined)
		var e *stripe.CardError
		if got := stripeError(t, err); got.Code != stripe.ErrorCodeCardDeclined || !errors.As(err, &e) || e.DeclineCode != "generic_decline" {
			t.Fatalf("the client returned %v", err)
		}
	}
	w.expect(1, 0)
}

// TestRejectedAPIKey verifies that a 401 response is not stored, so that the payment succeeds once the API key is valid.
func TestRejectedAPIKey(t *testing.T) {
	w := start(t)
	w.api.rejectsKey.Store(true)
	if _, err := w.create("order-1", 1299); stripeError(t, err).HTTPStatusCode != 401 {
		t.Fatalf("the client returned %v", err)
	}
	w.api.rejectsKey.Store(false)
	for range 2 {
		if got, err := w.create("order-1", 1299); err != nil || got.ID != "pi_1" {
			t.Fatalf("got %+v and error %v", got, err)
		}
	}
	w.expect(1, 1)
}

// TestReplayedInvalidRequest verifies that a 400 response is stored, because it can follow an effect.
func TestReplayedInvalidRequest(t *testing.T) {
	w := start(t)
	for range 2 {
		if _, err := w.create("order-1", amountInvalid); stripeError(t, err).HTTPStatusCode != 400 {
			t.Fatalf("the client returned %v", err)
		}
	}
	w.expect(1, 0)
}

// TestReplayedServerError verifies that a 5xx response is stored, so that an operation that may have happened
// does not run again.
func TestReplayedServerError(t *testing.T) {
	w := start(t)
	for i := range 2 {
		_, err := w.create("order-1", amountBroken)
		got := stripeError(t, err)
		if got.Type != stripe.ErrorTypeAPI || got.HTTPStatusCode != 500 || got.LastResponse.Header.Get("Stripe-Should-Retry") != "false" {
			t.Fatalf("the client returned %v", err)
		}
		if replayed := got.LastResponse.Header.Get("Idempotent-Replayed"); replayed != map[int]string{0: "false", 1: "true"}[i] {
			t.Fatalf("response %d has Idempotent-Replayed: %s", i+1, replayed)
		}
	}
	w.expect(1, 0)
}

// TestReplayedErrorPage verifies that the client's retries receive the stored error page of a proxy.
func TestReplayedErrorPage(t *testing.T) {
	w := start(t)
	for range 3 {
		if _, err := w.create("order-1", amountBrokenPage); err == nil || !strings.Contains(err.Error(), "Bad Gateway") {
			t.Fatalf("got the error %v", err)
		}
	}
	if w.sent.Load() != 3 { // The library repeats no stored response by itself.
		t.Fatalf("the client sent %d requests", w.sent.Load())
	}
	w.expect(1, 0)
}

// TestLockTimeout verifies that a 429 response is not stored, so that the client's retry succeeds.
func TestLockTimeout(t *testing.T) {
	w := start(t)
	got, err := w.create("order-1", amountBusy)
	if err != nil || got.ID != "pi_1" {
		t.Fatalf("got %+v and error %v", got, err)
	}
	w.expect(2, 1)
}

func TestUnknownOutcome(t *testing.T) {
	w := start(t)
	for _, status := range []int{504, 409} {
		_, err := w.create("order-1", amountClosed)
		var e *stripe.APIError
		if got := stripeError(t, err); got.HTTPStatusCode != status || got.Code != "outcome_unknown" || !errors.As(err, &e) {
			t.Fatalf("want %d, the client returned %v", status, err)
		}
	}
	w.expect(1, 1)
}

// TestGatewayErrors verifies that the client recognizes the gateway's own errors.
func TestGatewayErrors(t *testing.T) {
	for _, tc := range []struct {
		problem *onced.Problem
		status  int
		kind    stripe.ErrorType
		code    stripe.ErrorCode
	}{
		{&onced.Problem{Code: onced.CodeUnavailable, Detail: "no majority"}, 503, stripe.ErrorTypeAPI, "unavailable"},
		{&onced.Problem{Code: onced.CodeRateLimited, RetryAfter: time.Second, Detail: "too many"}, 429, stripe.ErrorTypeInvalidRequest, stripe.ErrorCodeRateLimit},
		{&onced.Problem{Code: onced.CodeForbidden, Detail: "not you"}, 403, stripe.ErrorTypeInvalidRequest, "forbidden"},
	} {
		w := start(t)
		w.refuse.Store(tc.problem)
		_, err := w.create("order-1", 1299)
		if got := stripeError(t, err); got.HTTPStatusCode != tc.status || got.Type != tc.kind || got.Code != tc.code || got.Msg != tc.problem.Detail || got.DocURL == "" {
			t.Errorf("%s: the client returned %v", tc.problem.Code, err)
		}
		w.expect(0, 0)
	}
}

func TestLongKeys(t *testing.T) {
	w := start(t)
	for range 2 {
		if got, err := w.create(strings.Repeat("k", 255), 1299); err != nil || got.ID != "pi_1" {
			t.Fatalf("got %+v and error %v", got, err)
		}
	}
	w.expect(1, 1)
}

// TestTwoAccounts verifies that two credentials do not share keys.
func TestTwoAccounts(t *testing.T) {
	w := start(t)
	if got, err := w.create("order-1", 1299); err != nil || got.ID != "pi_1" {
		t.Fatalf("got %+v and error %v", got, err)
	}
	if got, err := createWith(w.newClient("sk_test_two"), "order-1", 1299); err != nil || got.ID != "pi_2" {
		t.Fatalf("got %+v and error %v", got, err)
	}
	w.expect(2, 2)
}

func TestGet(t *testing.T) {
	w := start(t)
	for range 2 {
		got, err := w.client.V1PaymentIntents.Retrieve(t.Context(), "pi_1", nil)
		if err != nil || got.ID != "pi_1" {
			t.Fatalf("got %+v and error %v", got, err)
		}
		if _, marked := got.LastResponse.Header[http.CanonicalHeaderKey("Idempotent-Replayed")]; marked {
			t.Fatalf("the response has the marker: %v", got.LastResponse.Header)
		}
	}
	w.expect(0, 0)
}

package stripetest

import (
	"testing"

	"github.com/stripe/stripe-go/v87"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway"
)

// oncePerCurrency lets all payments of these tests share a value. The client generates a key for each of them.
var oncePerCurrency = gateway.Route{
	Match: "POST /v1/payment_intents", Contract: "stripe", Labels: map[string]string{"order": "form:currency"},
	OncePer: &gateway.Guard{Label: "order", AcrossAccounts: true},
}

// expectRefusal sends a payment, and verifies its error. The library must follow Stripe-Should-Retry.
func (w *testClient) expectRefusal(client *stripe.Client, code onced.Code, kind stripe.ErrorType, shouldRetry string) {
	w.t.Helper()
	w.sent.Store(0)
	sends := 1
	if shouldRetry == "true" {
		sends = 3
	}
	_, err := createWith(client, "", 1299)
	if got := stripeError(w.t, err); string(got.Code) != string(code) || got.Type != kind || got.HTTPStatusCode != 409 ||
		got.LastResponse.Header.Get("Stripe-Should-Retry") != shouldRetry || int(w.sent.Load()) != sends {
		w.t.Errorf("the client returned %v with %v after %d requests, want %s", err, got.LastResponse.Header, w.sent.Load(), code)
	}
}

func TestGuardAfterADecline(t *testing.T) {
	w := startWith(t, oncePerCurrency)
	if _, err := w.create("", amountDeclined); stripeError(t, err).Code != stripe.ErrorCodeCardDeclined {
		t.Fatal(err)
	}
	paid := make(chan error, 1)
	go func() {
		_, err := w.create("", amountSlow)
		paid <- err
	}()
	<-w.api.started
	w.expectRefusal(w.client, onced.CodeGuardInProgress, stripe.ErrorTypeAPI, "true")
	close(w.api.finish)
	if err := <-paid; err != nil {
		t.Fatal(err)
	}
	w.expectRefusal(w.newClient("sk_test_two"), onced.CodeGuardDone, stripe.ErrorTypeInvalidRequest, "false")
	w.expect(2, 1)
}

func TestGuardAfterAnUnknownOutcome(t *testing.T) {
	w := startWith(t, oncePerCurrency)
	if _, err := w.create("", amountClosed); err == nil {
		t.Fatal("a payment without a response has succeeded")
	}
	w.expectRefusal(w.client, onced.CodeGuardUnknown, stripe.ErrorTypeAPI, "false")
	w.expect(1, 1)
}

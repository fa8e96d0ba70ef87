package stripetest

import (
	"testing"

	"github.com/stripe/stripe-go/v85"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway"
)

// oncePerCurrency lets all payments of these tests share a value. The client generates a key for each of them.
var oncePerCurrency = gateway.Route{
	Match: "POST /v1/payment_intents", Contract: "stripe", Labels: map[string]string{"order": "form:currency"},
	OncePer: &gateway.Guard{Label: "order", AcrossAccounts: true},
}

// expectRefusal sends a payment, and verifies its error and how often the client has tried.
func (w *testClient) expectRefusal(client *stripe.Client, code onced.Code, kind stripe.ErrorType, tries int32) {
	w.t.Helper()
	w.sent.Store(0)
	_, err := createWith(client, "", 1299)
	if got := stripeError(w.t, err); string(got.Code) != string(code) || got.Type != kind || got.HTTPStatusCode != 409 || w.sent.Load() != tries {
		w.t.Fatalf("the client returned %v after %d requests, want %s after %d", err, w.sent.Load(), code, tries)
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
	w.expectRefusal(w.client, onced.CodeGuardInProgress, stripe.ErrorTypeAPI, 3)
	close(w.api.finish)
	if err := <-paid; err != nil {
		t.Fatal(err)
	}
	w.expectRefusal(w.newClient("sk_test_two"), onced.CodeGuardDone, stripe.ErrorTypeInvalidRequest, 1)
	w.expect(2, 1)
}

func TestGuardAfterAnUnknownOutcome(t *testing.T) {
	w := startWith(t, oncePerCurrency)
	if _, err := w.create("", amountClosed); err == nil {
		t.Fatal("a payment without a response has succeeded")
	}
	w.expectRefusal(w.client, onced.CodeGuardUnknown, stripe.ErrorTypeAPI, 1)
	w.expect(1, 1)
}

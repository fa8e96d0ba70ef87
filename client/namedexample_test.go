package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
)

// The response of the payment provider is lost. The order is shipped without a retry of the customer.
func ExampleRegisterOperation() {
	type Cart struct{ Order string }
	charges := map[string]string{} // stands for the provider
	charge := func(_ context.Context, a client.Attempt) (string, error) {
		fmt.Println("charging")
		charges[a.Key] = "ch_1"
		return "", errors.New("the provider did not respond")
	}
	findCharge := func(_ context.Context, q client.Question) (string, error) {
		if id, ok := charges[q.Key]; ok {
			return id, nil
		}
		return "", client.ErrNotFound
	}

	cluster := clienttest.NewMemoryClient()
	checkout, err := client.RegisterOperation(context.Background(), cluster, "shop/checkout", func(ctx context.Context, cart Cart) (string, error) {
		id, err := client.Step(ctx, "charge", charge, &client.StepOptions[string]{Lookup: findCharge})
		if err != nil {
			return "", err
		}
		return client.Step(ctx, "ship", func(ctx context.Context, _ client.Attempt) (string, error) {
			fmt.Println("shipping", cart.Order, "to", client.AccountOf(ctx))
			return id, nil
		}, &client.StepOptions[string]{OnLapse: onced.Retry})
	}, client.OperationOptions[Cart, string]{Timeout: 30 * time.Second})
	if err != nil {
		log.Fatal(err)
	}
	handler := func(w http.ResponseWriter, r *http.Request) {
		id, err := checkout.Call(r.Context(), r.Header.Get("X-Account"), r.Header.Get("Idempotency-Key"), Cart{r.FormValue("order")})
		if err != nil {
			fmt.Println(onced.CodeOf(err))
			client.WriteError(w, err)
			return
		}
		w.Header().Set("Idempotency-Replayed", "false") // tells client.Send that the route is protected
		fmt.Fprintln(w, id)
	}

	r := httptest.NewRequest(http.MethodPost, "/checkout?order=A-1042", nil)
	r.Header = http.Header{"X-Account": {"ann"}, "Idempotency-Key": {"first"}}
	handler(httptest.NewRecorder(), r)
	cluster.Resume() // A Client does this in the background.
	// Output:
	// charging
	// operation_pending
	// shipping A-1042 to ann
}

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

// post sends a request with a key to a handler, and prints the response.
func post(h http.Handler, key string) {
	r, w := httptest.NewRequestWithContext(context.Background(), http.MethodPost, "/checkout", nil), httptest.NewRecorder()
	r.Header.Set("Idempotency-Key", key)
	r.Header.Set("X-Account", "acme")
	h.ServeHTTP(w, r)
	fmt.Println(w.Code, w.Body, "replayed:", w.Header().Get("Idempotency-Replayed"))
}

func ExampleMiddleware() {
	cluster := clienttest.NewMemoryClient() // In a service, use client.New.
	once := client.Middleware(cluster, client.Options{Account: client.HeaderAccount("X-Account")})
	charges := 0
	handler := once(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		charges++
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, "charge ", charges)
	}))

	post(handler, "order-42")
	post(handler, "order-42")
	// Output:
	// 201 charge 1 replayed: false
	// 201 charge 1 replayed: true
}

// After a crash, a lookup finds out whether the operation has happened.
func ExampleMiddleware_lookup() {
	cluster := clienttest.NewMemoryClient()
	provider := map[string]string{} // the charges, by account and key
	once := client.Middleware(cluster, client.Options{
		Account: client.HeaderAccount("X-Account"), Timeout: 30 * time.Second,
		LookupName: "shop/charge", LookupByAccount: true,
		Lookup: func(_ context.Context, q client.Question) (*client.Response, error) {
			charge, ok := provider[q.Account+" "+q.Key]
			if !ok {
				return nil, client.ErrNotFound
			}
			return &client.Response{Status: http.StatusCreated, Body: charge}, nil
		},
	})
	handler := once(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		charge := fmt.Sprint("charge ", len(provider)+1)
		provider[r.Header.Get("X-Account")+" "+r.Header.Get("Idempotency-Key")] = charge
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, charge)
	}))

	provider["acme order-42"] = "charge 1" // The service crashed after this charge,
	cluster.StageUnknown("order-42", clienttest.Stage{Account: "acme"})
	cluster.StageUnknown("order-43", clienttest.Stage{Account: "acme"}) // and before this one.
	post(handler, "order-42")
	post(handler, "order-43")
	// Output:
	// 201 charge 1 replayed: true
	// 201 charge 2 replayed: false
}

func ExampleOnce() {
	cluster := clienttest.NewMemoryClient()
	type invoice struct{ Number, Amount int }
	for range 2 { // The queue delivers the message twice. The key names the work, because a copy has a new ID.
		result, err := client.Once(context.Background(), cluster, "invoice-for-order-42", func(context.Context, client.Attempt) (invoice, error) {
			fmt.Println("creating the invoice")
			return invoice{Number: 7, Amount: 1200}, nil
		}, nil)
		fmt.Println(result, err)
	}
	// Output:
	// creating the invoice
	// {7 1200} <nil>
	// {7 1200} <nil>
}

func ExampleRegisterLookup() {
	ctx, cluster := context.Background(), clienttest.NewMemoryClient()
	invoices := map[string]int{}
	find, err := client.RegisterLookup(ctx, cluster, "billing/invoice", "", func(_ context.Context, q client.Question) (int, error) {
		if number, ok := invoices[q.Key]; ok {
			return number, nil
		}
		return 0, client.ErrNotFound
	})
	if err != nil {
		panic(err)
	}
	create := func(_ context.Context, a client.Attempt) (int, error) {
		invoices[a.Key] = len(invoices) + 1
		return 0, context.DeadlineExceeded // The provider's response is lost.
	}

	options := &client.OnceOptions[int]{RegisteredLookup: find, Timeout: 30 * time.Second}
	fmt.Println(client.Once(ctx, cluster, "evt_1", create, options))
	fmt.Println(client.Once(ctx, cluster, "evt_1", create, options))
	// Output:
	// 0 context deadline exceeded
	// 1 <nil>
}

// A retry runs the handler again, but not its finished steps.
func ExampleStep() {
	cluster := clienttest.NewMemoryClient()
	once := client.Middleware(cluster, client.Options{Account: client.HeaderAccount("X-Account"), Steps: true, Timeout: 30 * time.Second})
	charges := map[string]string{} // at the provider, by key
	charge := func(_ context.Context, a client.Attempt) (string, error) {
		fmt.Println("charging")
		charges[a.Key] = "ch_1"
		return charges[a.Key], nil
	}
	findCharge := func(_ context.Context, q client.Question) (string, error) {
		if id, ok := charges[q.Key]; ok {
			return id, nil
		}
		return "", client.ErrNotFound
	}
	sendReceipt := func(_ context.Context, a client.Attempt) (struct{}, error) {
		fmt.Println("sending the receipt")
		if a.Number == 1 {
			return struct{}{}, context.DeadlineExceeded
		}
		return struct{}{}, nil
	}
	handler := once(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id, err := client.Step(r.Context(), "charge", charge, &client.StepOptions[string]{Lookup: findCharge})
		if err == nil {
			_, err = client.Step(r.Context(), "receipt", sendReceipt, &client.StepOptions[struct{}]{OnLapse: onced.Retry})
		}
		if err != nil {
			w.WriteHeader(http.StatusServiceUnavailable)
			fmt.Fprint(w, "try again")
			return
		}
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, id)
	}))

	post(handler, "order-42")
	post(handler, "order-42")
	// Output:
	// charging
	// sending the receipt
	// 503 try again replayed: false
	// sending the receipt
	// 201 ch_1 replayed: false
}

// An order is paid once, even if its client sends a new key.
func ExampleMiddleware_guard() {
	cluster := clienttest.NewMemoryClient()
	once := client.Middleware(cluster, client.Options{
		Account: client.HeaderAccount("X-Account"),
		Labels:  func(r *http.Request) (client.Labels, error) { return client.Labels{"order": r.PathValue("order")}, nil },
		OncePer: onced.Guard{Label: "order"},
	})
	mux := http.NewServeMux()
	mux.Handle("POST /orders/{order}/pay", once(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Println("charging")
		w.WriteHeader(http.StatusCreated)
	})))

	for _, key := range []string{"first", "second", "first"} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/orders/A-1042/pay", nil)
		r.Header = http.Header{"X-Account": {"ann"}, "Idempotency-Key": {key}}
		mux.ServeHTTP(w, r)
		fmt.Println(key, w.Code)
	}
	// Output:
	// charging
	// first 201
	// second 409
	// first 201
}

// After a decline, a new key can pay the order. After a success, none can.
func ExampleOnce_guard() {
	ctx, cluster := context.Background(), clienttest.NewMemoryClient()
	for _, key := range []string{"first", "second", "third"} {
		charge := func(context.Context, client.Attempt) (string, error) {
			if key == "first" {
				return "declined", nil
			}
			return "paid", nil
		}
		result, err := client.Once(ctx, cluster, key, charge, &client.OnceOptions[string]{
			Labels:   client.Labels{"order": "A-1042"},
			OncePer:  onced.Guard{Label: "order", Name: "payment"},
			Declined: func(result string) bool { return result == "declined" },
		})
		fmt.Printf("%s: %s%s\n", key, result, onced.CodeOf(err))
	}
	// Output:
	// first: declined
	// second: paid
	// third: guard_already_done
}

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

package client_test

import (
	"context"
	"fmt"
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

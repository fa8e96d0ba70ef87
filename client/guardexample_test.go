package client_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
)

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

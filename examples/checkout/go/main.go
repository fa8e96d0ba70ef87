// A checkout with four steps. If it is interrupted, any instance of the service finishes it.
package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
)

type Order struct {
	ID     string `json:"id"`
	Item   string `json:"item"`
	Card   string `json:"card"`
	Amount int    `json:"amount"`
}

type Charge struct {
	ID   string `json:"id"`
	Paid bool   `json:"paid"`
}

type Result struct {
	Hold   int    `json:"hold"`
	Charge string `json:"charge"`
	Paid   bool   `json:"paid"`
}

var customers = map[string]string{"Bearer alice-token": "alice"} // plays your authentication

type shop struct {
	checkout *client.Operation[Order, Result]
	db       *pgxpool.Pool
	provider string // base URL
}

func main() {
	// This limit keeps an insert from taking effect after TIMEOUT, when its lookup may have found nothing.
	config := must(pgxpool.ParseConfig(os.Getenv("DATABASE_URL")))
	config.ConnConfig.RuntimeParams["statement_timeout"] = "1s"
	s := &shop{db: must(pgxpool.NewWithConfig(context.Background(), config)), provider: env("PROVIDER", "http://127.0.0.1:4000")}

	cluster := must(client.New(client.Config{}))
	s.checkout = must(client.RegisterOperation(context.Background(), cluster, "shop/checkout", s.runCheckout, client.OperationOptions[Order, Result]{
		Scope:    "checkout",
		Pays:     client.OperationPays[Order]{Order: func(o Order) []string { return []string{o.ID} }, Lookup: s.paymentStatus, Proof: true},
		Declined: func(r Result) bool { return !r.Paid },
		Lease:    must(time.ParseDuration(env("LEASE", "10") + "s")),   // how long a crash goes unnoticed
		Timeout:  must(time.ParseDuration(env("TIMEOUT", "30") + "s")), // by then, a step has taken effect, or it never will
	}))
	http.HandleFunc("POST /checkout", s.serveCheckout)

	server := &http.Server{Addr: "127.0.0.1:" + env("PORT", "3000")}
	go func() {
		if err := server.ListenAndServe(); err != http.ErrServerClosed {
			log.Fatal(err)
		}
	}()
	stopping, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	<-stopping.Done()
	stop()
	// Close waits for resumes, and for calls whose customer has left.
	if err := errors.Join(server.Shutdown(context.Background()), cluster.Close(context.Background())); err != nil {
		log.Fatal(err)
	}
}

func (s *shop) serveCheckout(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Idempotency-Replayed", "false") // Without this header, fetchOnce takes the route for unprotected.
	var order Order
	if err := json.NewDecoder(r.Body).Decode(&order); err != nil || order.ID == "" || order.Item == "" || order.Card == "" || order.Amount == 0 {
		http.Error(w, "an order needs an id, an item, a card, and an amount", http.StatusUnprocessableEntity)
		return
	}
	result, err := s.checkout.Call(r.Context(), customers[r.Header.Get("Authorization")], r.Header.Get("Idempotency-Key"), order)
	if err != nil {
		log.Printf("order %q: %v", order.ID, err)
		client.WriteError(w, err)
		return
	}
	status := http.StatusCreated
	if !result.Paid {
		status = http.StatusPaymentRequired
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(map[string]any{"hold": result.Hold, "charge": result.Charge})
}

func (s *shop) runCheckout(ctx context.Context, order Order) (Result, error) {
	hold, err := client.Step(ctx, "stock", func(ctx context.Context, a client.Attempt) (id int, err error) {
		const insert = "INSERT INTO holds (key, order_id, item) VALUES ($1, $2, $3) RETURNING id"
		err = s.db.QueryRow(ctx, insert, a.Key, order.ID, order.Item).Scan(&id)
		return id, err
	}, &client.StepOptions[int]{Lookup: s.findRow("holds")})
	if err != nil {
		return Result{}, err
	}

	// A declined card is a result, not an error. It is stored, so every attempt takes the same branch.
	charge, err := client.Step(ctx, "charge", func(ctx context.Context, a client.Attempt) (Charge, error) {
		return call[Charge](ctx, s.provider+"/charges", map[string]any{"key": a.Key, "order": order.ID, "card": order.Card, "amount": order.Amount})
	}, &client.StepOptions[Charge]{Pays: true, Lookup: s.findCharge})
	result := Result{Hold: hold, Charge: charge.ID, Paid: charge.Paid}
	if err == nil && !charge.Paid || onced.CodeOf(err) == onced.CodePaymentCanceled {
		return result, cmp.Or(s.freeStock(ctx, hold), err) // The operation must not end before the stock is free.
	}
	if err != nil {
		return result, err
	}

	_, err = client.Step(ctx, "order", func(ctx context.Context, a client.Attempt) (id int, err error) {
		const insert = "INSERT INTO orders (key, order_id, charge) VALUES ($1, $2, $3) RETURNING id"
		err = s.db.QueryRow(ctx, insert, a.Key, order.ID, charge.ID).Scan(&id)
		return id, err
	}, &client.StepOptions[int]{Lookup: s.findRow("orders")})
	if err != nil {
		return result, err
	}

	// A second receipt does no harm, so this step needs no lookup.
	_, err = client.Step(ctx, "receipt", func(ctx context.Context, a client.Attempt) (any, error) {
		return call[any](ctx, s.provider+"/receipts", map[string]any{"key": a.Key, "order": order.ID, "charge": charge.ID})
	}, &client.StepOptions[any]{OnLapse: onced.Retry})
	return result, err
}

func (s *shop) freeStock(ctx context.Context, hold int) error {
	_, err := client.Step(ctx, "free", func(ctx context.Context, _ client.Attempt) (any, error) {
		_, err := s.db.Exec(ctx, "DELETE FROM holds WHERE id = $1", hold)
		return nil, err
	}, &client.StepOptions[any]{OnLapse: onced.Retry})
	return err
}

// findRow returns the lookup of a step that inserts its key into a table.
func (s *shop) findRow(table string) func(context.Context, client.Question) (int, error) {
	return func(ctx context.Context, q client.Question) (id int, err error) {
		err = s.db.QueryRow(ctx, "SELECT id FROM "+table+" WHERE key = $1", q.Key).Scan(&id)
		if errors.Is(err, pgx.ErrNoRows) {
			return 0, client.ErrNotFound // The step has not happened.
		}
		return id, err
	}
}

func (s *shop) findCharge(ctx context.Context, q client.Question) (Charge, error) {
	charges, err := call[[]Charge](ctx, s.provider+"/charges?key="+q.Key, nil)
	if err != nil || len(charges) == 0 {
		return Charge{}, cmp.Or(err, client.ErrNotFound)
	}
	return charges[0], nil
}

func (s *shop) paymentStatus(ctx context.Context, order []string) (onced.OrderStatus, error) {
	charges, err := call[[]Charge](ctx, s.provider+"/charges?order="+url.QueryEscape(order[0]), nil)
	if err != nil {
		return "", err
	}
	if slices.ContainsFunc(charges, func(c Charge) bool { return c.Paid }) {
		return onced.OrderPaid, nil
	}
	return onced.OrderUnpaid, nil
}

// call calls the provider: with POST if there is a body, and otherwise with GET.
func call[T any](ctx context.Context, url string, body map[string]any) (result T, err error) {
	method, content := http.MethodGet, []byte(nil)
	if body != nil {
		method = http.MethodPost
		if content, err = json.Marshal(body); err != nil {
			return result, err
		}
	}
	request, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(content))
	if err != nil {
		return result, err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return result, err
	}
	defer response.Body.Close()
	if response.StatusCode >= 300 {
		return result, fmt.Errorf("the provider responded with status %d", response.StatusCode)
	}
	err = json.NewDecoder(response.Body).Decode(&result)
	return result, err
}

func env(name, fallback string) string { return cmp.Or(os.Getenv(name), fallback) }

// must ends the program if a part of its setup has failed.
func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

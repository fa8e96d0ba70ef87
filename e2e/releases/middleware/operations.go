package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"net/http"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
)

// This file needs feature level 10, so the tests leave it out for earlier releases.
func init() { addOperations = addCheckout }

// cart is the input of the named operation.
type cart struct {
	Order string
	Then  map[string]string // the header X-Then for each step
}

// addCheckout adds POST /checkout, which calls a named operation. The process takes resumes only after POST /resume, so
// that a test can first look at the unfinished calls.
func addCheckout(mux *http.ServeMux, cluster *client.Client, service string) {
	const short = 5 * time.Second // for the attempts that the recorder interrupts
	register := func(ctx context.Context, lease time.Duration) *client.Operation[cart, []string] {
		operation, err := client.RegisterOperation(ctx, cluster, "shop/checkout",
			func(ctx context.Context, c cart) ([]string, error) { return checkout(ctx, service, c, lease == short) },
			client.OperationOptions[cart, []string]{Timeout: time.Hour, Lease: lease, Wait: time.Millisecond, Pays: client.OperationPays[cart]{
				Order:  func(c cart) []string { return []string{c.Order} },
				Lookup: func(context.Context, []string) (onced.OrderStatus, error) { return onced.OrderUnpaid, nil },
			}})
		if err != nil {
			log.Fatal(err)
		}
		return operation
	}
	ctx, stopResumes := context.WithCancel(context.Background())
	operation := register(ctx, short)
	stopResumes()
	mux.HandleFunc("POST /resume", func(http.ResponseWriter, *http.Request) { register(context.Background(), time.Hour) })
	mux.HandleFunc("POST /resume/short", func(http.ResponseWriter, *http.Request) { register(context.Background(), short) })
	mux.HandleFunc("POST /checkout", func(w http.ResponseWriter, r *http.Request) {
		var c cart
		var results []string
		err := json.NewDecoder(r.Body).Decode(&c)
		if err == nil {
			results, err = operation.Call(r.Context(), r.Header.Get("X-Account"), r.Header.Get("Idempotency-Key"), c)
		}
		if err != nil {
			client.WriteError(w, err)
			return
		}
		_ = json.NewEncoder(w).Encode(results) // fails only if the caller is gone
	})
}

// checkout returns the results of its steps. Two orders have attempts that end after the first step.
func checkout(ctx context.Context, service string, c cart, recording bool) (results []string, _ error) {
	step := func(name string, options client.StepOptions[string]) error {
		result, err := client.Step(ctx, name, func(ctx context.Context, _ client.Attempt) (string, error) {
			return callService(ctx, service, http.MethodPost, "/step/"+client.AccountOf(ctx)+"/"+c.Order+"/"+name, c.Then[name])
		}, &options)
		if err == nil {
			results = append(results, result)
		}
		return err
	}
	if err := step("stock", client.StepOptions[string]{}); err != nil {
		return nil, err
	}
	switch record, _ := client.ReservationOf(ctx); {
	case c.Order == "replaced" && record.Attempt == 1:
		return nil, errors.New("the provider is down")
	case c.Order == "skipping" && record.Attempt > 1 && recording:
		return results, nil
	}
	last := "receipt"
	if err := step("charge", client.StepOptions[string]{Pays: true}); onced.CodeOf(err) == onced.CodePaymentCanceled {
		last = "free"
	} else if err != nil {
		return nil, err
	}
	err := step(last, client.StepOptions[string]{OnLapse: onced.Retry})
	return results, err
}

// This command is a service with a named operation, like shop.cjs and shop.py. POST /ORDER calls the operation, and responds
// with its result or its error. TestRollingUpgrade also runs the three services with the clients of releases since 1.0.0.
//
// Before each step, the operation asks the provider whether it is open, so that the test can interrupt it there.
package main

import (
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
)

func callProvider(path string) (string, error) {
	response, err := http.Post(os.Getenv("PROVIDER")+path, "", nil)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return "", errors.New(response.Status)
	}
	body, err := io.ReadAll(response.Body)
	return string(body), err
}

func checkout(ctx context.Context, order string) (results string, _ error) {
	for _, name := range []string{"stock", "charge", "receipt"} {
		path := "/steps/" + order + "/" + name
		if _, err := callProvider(path + "/open"); err != nil {
			return "", err
		}
		run := func(context.Context, client.Attempt) (string, error) { return callProvider(path + "/run") }
		find := func(context.Context, client.Question) (string, error) { return callProvider(path + "/find") }
		result, err := client.Step(ctx, name, run, &client.StepOptions[string]{Pays: name == "charge", Lookup: find})
		if err != nil {
			return "", err
		}
		results += result
	}
	return results, nil
}

func main() {
	cluster, err := client.New(client.Config{})
	if err != nil {
		log.Fatal(err)
	}
	operation, err := client.RegisterOperation(context.Background(), cluster, "go/checkout", checkout,
		client.OperationOptions[string, string]{Timeout: 10 * time.Minute, Pays: client.OperationPays[string]{
			Order:  func(order string) []string { return []string{order} },
			Lookup: func(context.Context, []string) (onced.OrderStatus, error) { return onced.OrderUnpaid, nil },
		}})
	if err != nil {
		log.Fatal(err)
	}
	http.HandleFunc("GET /ready", func(http.ResponseWriter, *http.Request) {})
	http.HandleFunc("POST /{order}", func(w http.ResponseWriter, r *http.Request) {
		result, err := operation.Call(r.Context(), "ann", r.Header.Get("Idempotency-Key"), r.PathValue("order"))
		if err != nil {
			client.WriteError(w, err)
			return
		}
		_, _ = io.WriteString(w, result) // fails only if the caller is gone
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}

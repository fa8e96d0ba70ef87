package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
)

// This file needs feature level 8, so the tests leave it out for earlier releases.
func init() { addFeatures = addStepsAndGuards }

func addStepsAndGuards(mux *http.ServeMux, cluster *client.Client, service string, proxy http.Handler) {
	find := func(ctx context.Context, _ client.Question) (string, error) {
		return callService(ctx, service, http.MethodGet, "/lookup?key=found", "")
	}
	base := client.Options{Account: client.HeaderAccount("X-Account"), Lease: 5 * time.Second, Timeout: time.Hour}

	options := base
	options.Steps = true
	mux.Handle("POST /steps/{step}", client.Middleware(cluster, options)(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var results []string
		for _, step := range []struct {
			name    string
			options client.StepOptions[string]
		}{
			{name: "stock"},
			{"charge", client.StepOptions[string]{Lookup: find}},
			{"receipt", client.StepOptions[string]{OnLapse: onced.Retry}},
		} {
			result, err := client.Step(r.Context(), step.name, func(ctx context.Context, _ client.Attempt) (string, error) {
				if step.name != r.PathValue("step") { // Only the step in the path obeys X-Then.
					return callService(ctx, service, http.MethodPost, "/charge", "")
				}
				return callService(ctx, service, http.MethodPost, "/charge", r.Header.Get("X-Then"))
			}, &step.options)
			if err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
			results = append(results, result)
		}
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, strings.Join(results, "\n"))
	})))

	options = base
	options.LookupName, options.LookupByAccount = "shop/charge", true
	options.Lookup = func(ctx context.Context, q client.Question) (*client.Response, error) {
		body, err := find(ctx, q)
		return &client.Response{Status: http.StatusCreated, Body: body}, err
	}
	mux.Handle("POST /named", client.Middleware(cluster, options)(proxy))

	options = base
	options.OncePer = onced.Guard{Label: "order"}
	options.Labels = func(r *http.Request) (client.Labels, error) { return client.Labels{"order": r.PathValue("order")}, nil }
	mux.Handle("POST /pay/{order}", client.Middleware(cluster, options)(proxy))

	options = base
	options.Key = func(r *http.Request) (string, error) { return r.URL.Query().Get("id"), nil }
	mux.Handle("POST /key/function", client.Middleware(cluster, options)(proxy))
}

// callService sends a request with the header X-Then, and returns the body of a successful response.
func callService(ctx context.Context, service, method, path, then string) (string, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://"+service+path, nil)
	if err != nil {
		return "", err
	}
	r.Close = true
	r.Header.Set("X-Then", then)
	got, err := http.DefaultClient.Do(r)
	if err != nil {
		return "", err
	}
	defer got.Body.Close()
	if got.StatusCode >= 300 {
		return "", fmt.Errorf("%s %s: %s", method, path, got.Status)
	}
	body, err := io.ReadAll(got.Body)
	return string(body), err
}

package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/onced/onced/client"
)

// protect returns the handler for charges.
func protect(protection string) http.Handler {
	charge := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		charges.Add(1)
		respond(w, receipt(r.Body, items))
	})
	switch protection {
	case "none":
		return charge
	case "redis":
		return withRedis()
	case "onced":
		options := client.Options{Account: client.HeaderAccount("X-Account"), Wait: 30 * time.Second}
		return client.Middleware(must(client.New(client.Config{})), options)(charge)
	}
	return worker(protection)
}

func withRedis() http.HandlerFunc {
	const retention = 10 * time.Minute
	store := redis.NewClient(must(redis.ParseURL(os.Getenv("REDIS_URL"))))
	return func(w http.ResponseWriter, r *http.Request) {
		key := r.Header.Get("X-Account") + ":" + r.Header.Get("Idempotency-Key")
		body := must(io.ReadAll(r.Body))
		fingerprint := hash(body)
		if !must(store.SetNX(r.Context(), key, fingerprint, retention).Result()) {
			w.WriteHeader(http.StatusConflict)
			return
		}
		charges.Add(1)
		response := receipt(bytes.NewReader(body), nil)
		must(store.Set(r.Context(), key, fingerprint+string(response), retention).Result())
		respond(w, response)
	}
}

func hash(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// worker makes several calls for each request.
func worker(protection string) http.HandlerFunc {
	var order []item
	must(0, json.Unmarshal(items, &order))
	calls := must(strconv.ParseInt(os.Getenv("CALLS"), 10, 64))
	var runs atomic.Int64
	work := func(context.Context, client.Attempt) ([]item, error) {
		if runs.Add(1)%calls == 0 {
			charges.Add(1)
		}
		return order, nil
	}

	cluster := must(client.New(client.Config{}))
	call := func(ctx context.Context, key string) { plainCalls(ctx, key, order, work) }
	switch protection {
	case "once":
		call = func(ctx context.Context, key string) {
			must(client.Once(ctx, cluster, key, work, &client.OnceOptions[[]item]{Request: order}))
		}
	case "operation":
		steps := func(ctx context.Context, _ []item) ([]item, error) {
			_, err := client.Step(ctx, "charge", func(context.Context, client.Attempt) (string, error) { return "ch_1", nil }, nil)
			must(0, err)
			return work(ctx, client.Attempt{})
		}
		options := client.OperationOptions[[]item, []item]{Timeout: 30 * time.Second}
		operation := must(client.RegisterOperation(context.Background(), cluster, "shop/checkout", steps, options))
		call = func(ctx context.Context, key string) { must(operation.Call(ctx, "ann", key, order)) }
	}
	return func(w http.ResponseWriter, r *http.Request) {
		for i := range calls {
			call(r.Context(), fmt.Sprint(r.Header.Get("Idempotency-Key"), "-", i))
		}
		respond(w, receipt(r.Body, nil))
	}
}

var plainClient = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64}}

// plainCalls reserves a key and, if it is new, completes it.
func plainCalls(ctx context.Context, key string, order []item, work func(context.Context, client.Attempt) ([]item, error)) {
	post := func(verb string, body any) (status int, token int64) {
		url := "http://" + os.Getenv("LEADER") + "/v1/keys/" + key + "/" + verb
		response := must(plainClient.Post(url, "application/json", bytes.NewReader(must(json.Marshal(body)))))
		defer response.Body.Close()
		var reply struct{ Token int64 }
		must(0, json.Unmarshal(must(io.ReadAll(response.Body)), &reply))
		return response.StatusCode, reply.Token
	}
	status, token := post("reserve", map[string]any{"fingerprint": hash(must(json.Marshal(order)))})
	if status == http.StatusCreated {
		result := must(json.Marshal(must(work(ctx, client.Attempt{}))))
		post("complete", map[string]any{"token": token, "response": map[string]any{"status": 200, "body": string(result)}})
	}
}

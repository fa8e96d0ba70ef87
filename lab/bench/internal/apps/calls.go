package apps

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"

	"github.com/redis/go-redis/v9"
	"github.com/valyala/fasthttp"
)

// storedKeys is the number of keys that reads and replays use in turn.
const storedKeys = 200

// call prepares a variant for requests other than new charges, and returns the function that sends request i.
type call func(ctx context.Context, v *variant) (send func(i int) error, err error)

// orderItems returns the line items of an order as JSON of about that size. Its fields are not sorted, and have prices,
// escapes, and letters outside ASCII.
func orderItems(bytes int) string {
	random := rand.New(rand.NewPCG(1, uint64(bytes)))
	names := []string{`Café table`, `Monitor, 27\" wide`, `USB cable`, `抹茶 set`, `Gift card\nHappy birthday!`, `Notebook`}
	var items []string
	for length := 0; length < bytes; length += len(items[len(items)-1]) + 1 {
		items = append(items, fmt.Sprintf(
			`{"sku":"SKU-%08X","name":"%s","quantity":%d,"price":%d.%02d,"gift":%t,"tax":{"rate":0.19,"code":"T%d"},"tags":["a%x"]}`,
			random.Uint32(), names[random.IntN(len(names))], 1+random.IntN(9), random.IntN(500), random.IntN(100),
			random.IntN(2) == 0, random.IntN(100), random.Uint64()))
	}
	return "[" + strings.Join(items, ",") + "]"
}

// fetch sends a request without a key, and passes the body of a successful response to use.
func (v *variant) fetch(method, path, body string, use func(body []byte) error) error {
	request, response := fasthttp.AcquireRequest(), fasthttp.AcquireResponse()
	defer fasthttp.ReleaseRequest(request)
	defer fasthttp.ReleaseResponse(response)
	request.SetRequestURI("http://" + v.client.Addr + path)
	request.Header.SetMethod(method)
	if body != "" {
		request.Header.SetContentType("application/json")
		request.SetBodyString(body)
	}
	if err := v.client.DoTimeout(request, response, timeout); err != nil {
		return fmt.Errorf("%s %s: %w", method, path, err)
	}
	if response.StatusCode() >= http.StatusMultipleChoices {
		return fmt.Errorf("%s %s: status %d: %.300s", method, path, response.StatusCode(), response.Body())
	}
	return use(response.Body())
}

// atLeast returns a check of a response's length.
func atLeast(bytes int) func([]byte) error {
	return func(body []byte) error {
		if len(body) < bytes {
			return fmt.Errorf("the response has %d bytes instead of %d: %.300s", len(body), bytes, body)
		}
		return nil
	}
}

// page requests an unprotected page of the service.
func page(method string, requestBytes, responseBytes int) call {
	return func(_ context.Context, v *variant) (func(int) error, error) {
		path, body := fmt.Sprintf("/pages/%d", responseBytes), strings.Repeat(" ", requestBytes)
		return func(int) error { return v.fetch(method, path, body, atLeast(responseBytes)) }, nil
	}
}

// pair reserves and completes a new key.
func pair(responseBytes int) call {
	return func(_ context.Context, v *variant) (func(int) error, error) {
		response, err := json.Marshal(map[string]any{"status": 201, "body": orderItems(responseBytes)})
		return func(i int) error {
			var reserved struct{ Token int64 }
			path := "/v1/keys/" + v.keys.Key(i)
			decode := func(body []byte) error { return json.Unmarshal(body, &reserved) }
			if err := v.fetch("POST", path+"/reserve", `{"fingerprint":"f"}`, decode); err != nil {
				return err
			}
			return v.fetch("POST", path+"/complete", fmt.Sprintf(`{"token":%d,"response":%s}`, reserved.Token, response), atLeast(0))
		}, err
	}
}

// read stores some keys, and then gets a path in which {key} stands for one of them.
func read(path string, responseBytes int) call {
	return func(ctx context.Context, v *variant) (func(int) error, error) {
		store, err := pair(responseBytes)(ctx, v)
		for i := 0; err == nil && i < storedKeys; i++ {
			err = store(i)
		}
		const shortest = 80 // a history of 1.3.0
		return func(i int) error {
			return v.fetch("GET", strings.Replace(path, "{key}", v.keys.Key(i%storedKeys), 1), "", atLeast(shortest))
		}, err
	}
}

// redisCall sets new keys, or gets stored ones.
func redisCall(command string, valueBytes int) call {
	return func(ctx context.Context, v *variant) (func(int) error, error) {
		client := redis.NewClient(&redis.Options{Addr: v.client.Addr, PoolSize: featureCallers, MaxRetries: -1, ReadTimeout: timeout})
		context.AfterFunc(ctx, func() { client.Close() })
		value := orderItems(valueBytes)
		set := func(i int) error {
			return client.SetArgs(ctx, v.keys.Key(i), value, redis.SetArgs{Mode: "NX", TTL: 10 * timeout}).Err()
		}
		if command == "SET" {
			return set, nil
		}
		for i := range storedKeys {
			if err := set(i); err != nil {
				return nil, err
			}
		}
		return func(i int) error {
			got, err := client.Get(ctx, v.keys.Key(i%storedKeys)).Result()
			if err == nil && got != value {
				return fmt.Errorf("wrong value %.300q", got)
			}
			return err
		}, nil
	}
}

// replay stores some charges, and then repeats them.
func replay(_ context.Context, v *variant) (func(int) error, error) {
	for i := range storedKeys {
		if err := v.charge(i, http.StatusCreated); err != nil {
			return nil, err
		}
		v.shop.charges++
	}
	return func(i int) error { return v.charge(i%storedKeys, http.StatusCreated) }, nil
}

package apps

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/system"
)

const (
	accounts = 10_000
	retries  = 32 // number of requests that verifyRetries repeats
)

// note brings a response to about 300 bytes.
var note = strings.Repeat("x", 280)

// variant sends requests to an application with one kind of protection, and verifies the responses.
type variant struct {
	name       string
	protection protection
	shop       *shop
	stores     []int // IDs of the processes of Redis or the nodes
	client     *fasthttp.HostClient
	keys       harness.Data
	sent       int // number of keys used

	hasOrders               bool              // the path of a charge names its order
	requestEnd, responseEnd string            // further fields of the JSON
	other                   func(i int) error // sends another kind of request instead of a new charge; can be nil
}

func newVariant(name string, p protection, addr string, shop *shop, stores []int) *variant {
	// The client never repeats a request, because that would hide a failure.
	client := &fasthttp.HostClient{Addr: addr, MaxConns: math.MaxInt, MaxIdemponentCallAttempts: 1}
	return &variant{name: name, protection: p, shop: shop, stores: stores, client: client, keys: harness.NewData()}
}

// charge sends request i. Each request has its own amount, so that the response to another request is noticed.
func (v *variant) charge(i, wantStatus int) error {
	request, response := fasthttp.AcquireRequest(), fasthttp.AcquireResponse()
	defer fasthttp.ReleaseRequest(request)
	defer fasthttp.ReleaseResponse(response)
	path := "/charge"
	if v.hasOrders {
		path = fmt.Sprintf("/orders/%d/charge", i)
	}
	request.SetRequestURI("http://" + v.client.Addr + path)
	request.Header.SetMethod(http.MethodPost)
	request.Header.SetContentType("application/json")
	request.Header.Set("Idempotency-Key", v.keys.Key(i))
	request.Header.Set(system.AccountHeader, fmt.Sprintf("customer-%d", i%accounts))
	request.SetBodyString(fmt.Sprintf(`{"amount":%d%s}`, i, v.requestEnd))
	if err := v.client.DoTimeout(request, response, timeout); err != nil {
		return fmt.Errorf("request %d: %w", i, err)
	}
	body := bytes.TrimSpace(response.Body())
	if response.StatusCode() != wantStatus {
		return fmt.Errorf("request %d: status %d instead of %d: %q", i, response.StatusCode(), wantStatus, body)
	}
	if wantStatus == http.StatusCreated && string(body) != fmt.Sprintf(`{"amount":%d,"note":"%s"%s}`, i, note, v.responseEnd) {
		return fmt.Errorf("request %d: wrong response %.500q", i, body)
	}
	return nil
}

// send sends requests with new keys, and returns their latencies. It stops at the first error.
func (v *variant) send(ctx context.Context, o harness.LoadOptions) ([]time.Duration, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var count atomic.Int64 // harness.RunLoad can skip numbers at the end, but verifyRetries needs consecutive ones
	latencies := make([][]time.Duration, o.Callers)
	request := v.other
	if request == nil {
		request = func(i int) error { return v.charge(i, http.StatusCreated) }
		defer func() { v.shop.charges += int(count.Load()) }()
	}
	harness.RunLoad(ctx, o, func(_ context.Context, caller, _ int) error {
		i := v.sent + int(count.Add(1)) - 1
		start := time.Now()
		if err := request(i); err != nil {
			fail(v.explain(err))
		}
		latencies[caller] = append(latencies[caller], time.Since(start))
		return nil
	})
	v.sent += int(count.Load())
	return slices.Concat(latencies...), context.Cause(ctx)
}

// exercise sends requests without measuring them.
func (v *variant) exercise(ctx context.Context, o harness.LoadOptions) error {
	if _, err := v.send(ctx, o); err != nil {
		return err
	}
	return v.endTurn()
}

// endTurn verifies the number of charges. It closes the connections, which the server could close before the next turn.
func (v *variant) endTurn() error {
	v.client.CloseIdleConnections()
	if err := v.shop.verifyCharges(); err != nil {
		return v.explain(err)
	}
	return nil
}

// verifyRetries repeats the last requests. They must run again if and only if the variant is unprotected.
func (v *variant) verifyRetries() error {
	if v.other != nil {
		return nil
	}
	status := http.StatusCreated
	if v.protection == byRedis {
		status = http.StatusConflict
	}
	for i := max(v.sent-retries, 0); i < v.sent; i++ {
		if err := v.charge(i, status); err != nil {
			return v.explain(fmt.Errorf("retrying %w", err))
		}
		if v.protection == unprotected {
			v.shop.charges++
		}
	}
	return v.endTurn()
}

// explain adds the variant's name and the end of its log to an error.
func (v *variant) explain(err error) error {
	return fmt.Errorf("%s: %w\n%s", v.name, err, v.shop.process.LogTail(logLines))
}

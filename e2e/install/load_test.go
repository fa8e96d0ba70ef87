//go:build e2e && long

package install

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// load sends charges to two gateways. If a request fails, it retries once at the other gateway, like a load balancer.
type load struct {
	t         *testing.T
	gateways  []machine
	stop      func()        // waits for the requests in flight
	finished  chan struct{} // receives a value after a charge if awaitCharges is waiting
	sent      atomic.Int64
	retried   atomic.Int64
	responses sync.Map // the body of each successful response, by key
}

func startLoad(t *testing.T, gateways []machine) *load {
	const clients = 8
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	var running sync.WaitGroup
	l := &load{t: t, gateways: gateways, finished: make(chan struct{}), stop: func() { cancel(); running.Wait() }}
	t.Cleanup(l.stop)
	for range clients {
		running.Go(func() {
			for ctx.Err() == nil && !t.Failed() {
				l.send(l.sent.Add(1))
			}
		})
	}
	go func() { running.Wait(); close(l.finished) }()
	return l
}

func (l *load) send(n int64) {
	key := fmt.Sprint("order-", n)
	body, first := charge(l.gateways[n%2], key)
	if first != nil {
		l.retried.Add(1)
		var second error
		if body, second = charge(l.gateways[(n+1)%2], key); second != nil {
			l.t.Errorf("%s failed twice:\n%v\n%v", key, first, second)
			return
		}
	}
	l.responses.Store(key, body)
	select {
	case l.finished <- struct{}{}:
	default:
	}
}

// awaitCharges waits for more charges, so that the cluster has to work in its current state.
func (l *load) awaitCharges(state string) {
	l.t.Helper()
	for range 300 {
		if _, ok := <-l.finished; !ok {
			l.t.Fatalf("%s: the load has stopped", state)
		}
	}
	l.t.Logf("%s: %d charges so far, %d retried", state, l.sent.Load(), l.retried.Load())
}

// repeatAll sends every charge again and expects its first response.
func (l *load) repeatAll(gateway machine) {
	l.t.Helper()
	for key, want := range l.responses.Range {
		if got, err := charge(gateway, key.(string)); err != nil || got != want {
			l.t.Fatalf("repeating %s: got %q, %v, want %q", key, got, err, want)
		}
	}
}

var client = &http.Client{Timeout: time.Minute, Transport: &http.Transport{MaxIdleConnsPerHost: 8}}

func charge(gateway machine, key string) (string, error) {
	order := fmt.Sprintf(`{"order":%q,"amount":1299}`, key)
	request, err := http.NewRequest(http.MethodPost, "http://"+gateway.ip+":8080/charge", strings.NewReader(order))
	if err != nil {
		return "", err
	}
	request.GetBody = nil // Otherwise, net/http would add retries of its own.
	request.Header = http.Header{"Idempotency-Key": {key}, "X-Account": {"acme"}, "Content-Type": {"application/json"}}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusCreated {
		return "", fmt.Errorf("%s: %s: %s", gateway.name, response.Status, body)
	}
	return string(body), err
}

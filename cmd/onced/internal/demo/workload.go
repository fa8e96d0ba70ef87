package demo

import (
	"fmt"
	"math/rand/v2"

	"github.com/onced/onced/internal/harness"
)

// workload is the list of requests that the customers send. It depends only on the options.
type workload struct {
	prefix   string // of the idempotency keys
	orders   int
	requests []request
}

// request is one request for an order.
type request struct {
	order  int  // from 0
	repeat bool // the order was sent before
	loss   loss // how the client loses the response
}

// loss is a way to lose a response. A lost response is always followed by a repeat.
type loss uint8

const (
	notLost loss = iota
	hangUp       // the client disconnects while the charge is running
	crash        // the client exits before it reads the response
)

// newWorkload returns a first request for each order and some repeats, in random order. Half of the
// repeats follow a lost response.
func newWorkload(orders, repeats int, prefix string) workload {
	random := rand.New(rand.NewPCG(1, 0))
	w := workload{prefix: prefix, orders: orders}
	losses := make([]loss, orders)
	for i := range orders {
		w.requests = append(w.requests, request{order: i})
	}
	shuffled := random.Perm(orders)
	for i := range repeats {
		order := shuffled[i%orders]
		w.requests = append(w.requests, request{order: order})
		losses[order] = []loss{notLost, hangUp, notLost, crash}[i%orders%4]
	}
	random.Shuffle(len(w.requests), func(i, j int) { w.requests[i], w.requests[j] = w.requests[j], w.requests[i] })
	seen := make([]bool, orders)
	for i := range w.requests {
		r := &w.requests[i]
		if r.repeat = seen[r.order]; !r.repeat {
			r.loss = losses[r.order]
		}
		seen[r.order] = true
	}
	return w
}

// key returns the idempotency key of an order.
func (w *workload) key(i int) string { return fmt.Sprintf("%s-%06d", w.prefix, i) }

func (w *workload) order(i int) harness.Order {
	return harness.Order{Order: fmt.Sprintf("order-%06d", i), Amount: 100 + i%9900}
}

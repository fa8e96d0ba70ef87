//go:build e2e && long

package install

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// request goes to HAProxy, to billing, or to the Redis port if it has no path.
type request struct {
	Key  string `json:"key"`
	Path string `json:"path"`
}

func message(key string) request { return request{key, "/messages"} }
func payment(key string) request {
	return request{key, "/orders/" + strings.TrimPrefix(key, "key-") + "/pay"}
}
func invoice(key string) request  { return request{key, "/invoices"} }
func redisJob(key string) request { return request{key, ""} }

// homePage needs no key.
var homePage = request{Path: "/"}

type result struct {
	Receipt, Error string
	Replayed       bool
}

// effect is a line of the ledger.
type effect struct {
	request
	Receipt string
}

// traffic sends requests from the laptop, and remembers their results.
type traffic struct {
	t      *testing.T
	laptop shell

	redis, billing bool // these get requests too

	mu       sync.Mutex
	sent     []request
	receipts map[request]string // of the first success
	views    int                // of homePage
	failures []string           // since the last call of checkFailures
}

// customer starts testdata/customer.py. The function send waits for the result of a request.
func (tr *traffic) customer() (send func(request) result) {
	cmd := tr.laptop.command("exec python3 /shared/customer.py")
	cmd.Stderr = tr.t.Output()
	input, _ := cmd.StdinPipe() // Without the pipes, Start fails too.
	output, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		tr.t.Fatal(err)
	}
	tr.t.Cleanup(func() { input.Close(); cmd.Wait() })
	results := json.NewDecoder(output)
	return func(r request) (got result) {
		json.NewEncoder(input).Encode(r) // If the program has ended, Decode fails too.
		if err := results.Decode(&got); err != nil {
			got.Error = "customer.py: " + err.Error()
		}
		tr.record(r, got)
		return got
	}
}

func (tr *traffic) record(r request, got result) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	first, isRetry := tr.receipts[r]
	switch {
	case got.Error != "":
		tr.failures = append(tr.failures, fmt.Sprintf("%s %v: %s", time.Now().Format(time.StampMilli), r, got.Error))
	case r == homePage:
		tr.views++
	case !isRetry:
		tr.receipts[r] = got.Receipt
	case got.Receipt != first || !got.Replayed:
		tr.t.Errorf("the retry of %v got %+v, want a replay of %s", r, got, first)
	}
}

// fresh returns a source of requests with new keys.
func (tr *traffic) fresh(kind func(key string) request) func() request {
	return func() request {
		tr.mu.Lock()
		defer tr.mu.Unlock()
		r := kind(fmt.Sprint("key-", len(tr.sent)))
		tr.sent = append(tr.sent, r)
		return r
	}
}

// retries returns a source of the HTTP requests that have succeeded so far.
func (tr *traffic) retries() func() request {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	var done []request
	for r := range tr.receipts {
		if r.Path != "" {
			done = append(done, r)
		}
	}
	return func() request { return done[rand.N(len(done))] }
}

// start runs one customer for each source, and returns when each has had a result. The function stop waits for the
// requests in flight.
func (tr *traffic) start(sources ...func() request) (stop func()) {
	ctx, cancel := context.WithCancel(tr.t.Context())
	var running sync.WaitGroup
	for _, next := range sources {
		send := tr.customer()
		send(next())
		running.Go(func() {
			for pace := time.Tick(100 * time.Millisecond); ctx.Err() == nil; <-pace {
				send(next())
			}
		})
	}
	stop = func() { cancel(); running.Wait() }
	tr.t.Cleanup(stop)
	return stop
}

// checkFailures reports the failed requests, and forgets them. No customer may be running.
func (tr *traffic) checkFailures(during string) {
	tr.t.Helper()
	if n := len(tr.failures); n > 0 {
		tr.t.Errorf("%d requests failed during %s:\n%s", n, during, strings.Join(tr.failures[:min(n, 10)], "\n"))
	}
	tr.failures = nil
}

// withoutFailures runs a procedure under load, and checks that all requests succeed.
func (tr *traffic) withoutFailures(name string, procedure func()) {
	tr.t.Helper()
	before := len(tr.sent)
	sources := []func() request{tr.fresh(message), tr.fresh(payment)}
	if tr.redis {
		sources = append(sources, tr.fresh(redisJob))
	}
	if tr.billing {
		sources = append(sources, tr.fresh(invoice))
	}
	stop := tr.start(sources...)
	procedure()
	tr.start(sources...)() // New connections must work too.
	stop()
	tr.t.Logf("counted production: %d of %d requests failed during %s", len(tr.failures), len(tr.sent)-before, name)
	tr.checkFailures(name)
}

func (tr *traffic) ledger() (effects []effect) {
	if err := json.Unmarshal([]byte(tr.laptop.run("jq --slurp . /shared/ledger")), &effects); err != nil {
		tr.t.Fatal(err)
	}
	return effects
}

// checkEffects sends every request again, and checks that each has had exactly one effect.
func (tr *traffic) checkEffects() {
	tr.t.Helper()
	var running sync.WaitGroup
	for part := range slices.Chunk(tr.sent, len(tr.sent)/4+1) {
		send := tr.customer()
		running.Go(func() {
			for _, r := range part {
				send(r)
			}
		})
	}
	running.Wait()
	tr.checkFailures("the retries")

	receipts := map[request][]string{}
	for _, e := range tr.ledger() {
		receipts[e.request] = append(receipts[e.request], e.Receipt)
	}
	twice := 0
	for _, r := range tr.sent {
		if len(receipts[r]) > 1 {
			twice++
		}
		if !slices.Equal(receipts[r], []string{tr.receipts[r]}) {
			tr.t.Errorf("%v has the effects %q, and its customer got %q", r, receipts[r], tr.receipts[r])
		}
	}
	tr.t.Logf("counted production: %d requests were repeated, %d ran twice", len(tr.sent), twice)
}

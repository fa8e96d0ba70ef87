// Package clients simulates the clients of a round. They call any node, follow the advice in its
// responses, and record in a history what they sent and received.
//
// A client's behavior depends only on the seed and the responses. Holders of a reservation follow
// the rules of spec §3. At the end of the round, the clients finish the operations that they have
// started, but do not start new ones.
package clients

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/chaos/internal/access"
	"github.com/onced/onced/lab/chaos/internal/billing"
	"github.com/onced/onced/lab/chaos/shop"
)

// settleTimeout is how long a holder repeats the call that ends its operation.
const settleTimeout = 40 * time.Second

// Clients are the clients of one service in one round.
type Clients struct {
	Service  string   // a private service has only the clients of Shop and Billing
	APIs     []string // base URLs, by seat
	Gateways []string
	Redis    []string // addresses of the Redis ports; empty if there are none
	// Seat returns the name of the node in a seat and how often it was started.
	Seat    func(seat int) (node string, starts int)
	History *history.History
	Prefix  string // of all keys
	Seed    uint64
	Shop    *shop.Shop       // nil if the gateways do not have its routes
	Billing *billing.Service // likewise

	connect sync.Once // creates http
	http    *http.Client

	mu      sync.Mutex
	tokens  map[string][]uint64 // for linearClient: the tokens that any client received, by key
	owners  int                 // for linearClient: the number of owners so far
	lastKey int                 // for worker: the number of the newest key

	values    int               // for redisClient: the number of values so far
	lastValue map[string]string // for redisClient: a value that a client has set or read, by key
}

// kind is a number of clients that behave alike.
type kind struct {
	count int
	run   func(ctx context.Context, id int, random *rand.Rand)
}

// Run runs the clients until ctx ends and they have finished their operations.
func (c *Clients) Run(ctx context.Context) {
	defer c.Close()
	c.tokens, c.lastValue = map[string][]uint64{}, map[string]string{}
	var running sync.WaitGroup
	// These kinds come first, so that they have the same numbers, and therefore the same keys, in all services.
	kinds := []kind{{2, c.shopperWithGuards}, {1, c.shopperWithPays}, {2, c.shopperWithoutKeys}, {1, c.payer}}
	if c.Service == onced.DefaultService {
		running.Go(func() { c.probe(ctx) })
		kinds = append(kinds, []kind{
			{8, c.linearClient}, {5, c.worker}, {3, c.buyer}, {2, c.reserveWithoutOwner}, {2, c.reserveOnTwoNodes},
			{1, c.holdLeases}, {1, c.readStale}, {6, c.redisClient}, {1, c.rushOfWorkers}, {1, c.rushOfBuyers},
			{1, c.retryLate},
		}...)
	}
	id := 0
	for _, kind := range kinds {
		for range kind.count {
			id++
			number, random := id, rand.New(rand.NewPCG(c.Seed, uint64(id)))
			running.Go(func() { kind.run(ctx, number, random) })
		}
	}
	running.Wait()
}

func (c *Clients) client() *http.Client {
	c.connect.Do(func() { c.http = &http.Client{Transport: remote.NewTransport(nil)} })
	return c.http
}

// Close closes the idle connections. The clients remain usable.
func (c *Clients) Close() { c.client().CloseIdleConnections() }

// bearer returns the header of a call to a node.
func bearer(token string) http.Header { return http.Header{"Authorization": {"Bearer " + token}} }

// response is the response to an HTTP request, with all fields that the clients read.
type response struct {
	err    error
	status int
	header http.Header
	raw    []byte

	Code     string `json:"code"`
	Retry    string `json:"retry"`
	Outcome  string `json:"outcome"`
	State    string `json:"state"`
	Token    uint64 `json:"token"`
	Owner    string `json:"owner"`
	Attempt  int    `json:"attempt"`
	Receipt  int    `json:"receipt"`
	Repeated bool   `json:"repeated"`
	Response struct {
		Body string `json:"body"`
	} `json:"response"`
}

// undecided reports whether the call may or may not have taken effect.
func (r response) undecided() bool { return r.err != nil || r.status == http.StatusServiceUnavailable }

// object is a JSON object.
type object map[string]any

// send sends a request once.
func (c *Clients) send(ctx context.Context, method, url string, header http.Header, body object) (r response) {
	c.History.CountCall()
	var raw []byte
	if body != nil {
		raw, _ = json.Marshal(body) // an object can always be encoded
	}
	request, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(raw))
	if err != nil {
		return response{err: err}
	}
	request.Header.Set("Content-Type", "application/json")
	for name, values := range header {
		request.Header[name] = values
	}
	request.GetBody = nil // prevents net/http from repeating the request
	got, err := c.client().Do(request)
	if err != nil {
		return response{err: err}
	}
	defer got.Body.Close()
	r.status, r.header = got.StatusCode, got.Header
	if r.raw, r.err = io.ReadAll(got.Body); r.err == nil {
		_ = json.Unmarshal(r.raw, &r) // the responses of the payment provider have other fields
	}
	c.noteExpired(keyOf(request), onced.Code(r.Code))
	return r
}

// call sends a call for a key to a node, with a timeout.
func (c *Clients) call(seat int, key, verb string, timeout time.Duration, body object) response {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return c.send(ctx, http.MethodPost, c.APIs[seat%len(c.APIs)]+"/v1/keys/"+key+"/"+verb, bearer(access.Default), body)
}

// get reads a key's record from a node, with a timeout.
func (c *Clients) get(seat int, key, query string, timeout time.Duration) response {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return c.send(ctx, http.MethodGet, c.APIs[seat]+"/v1/keys/"+key+query, bearer(access.Default), nil)
}

func (c *Clients) addRead(r history.Record) {
	r.At = c.History.Now()
	c.History.Add(func(h *history.History) { h.Reads = append(h.Reads, r) })
}

// upTo returns a random duration below limit.
func upTo(random *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(random.Int64N(int64(limit)))
}

// reserveWithoutOwner reserves new keys and lets the node generate the owner. If the node returns
// 503, it must cancel the reservation.
func (c *Clients) reserveWithoutOwner(ctx context.Context, id int, random *rand.Rand) {
	for n := 0; ctx.Err() == nil; n++ {
		key, seat := fmt.Sprintf("%s-no-owner-%d-%d", c.Prefix, id, n), random.IntN(len(c.APIs))
		node, starts := c.Seat(seat)
		r := c.call(seat, key, "reserve", 10*time.Second, object{"fingerprint": "f", "lease": "3s"})
		switch {
		case r.err != nil:
		case r.Code == "unavailable":
			failed := history.FailedReserve{Key: key, Node: node, Starts: starts, At: c.History.Now()}
			c.History.Add(func(h *history.History) { h.FailedReserves = append(h.FailedReserves, failed) })
		case r.status == http.StatusCreated:
			c.History.AddWrite()
			c.addRead(history.Record{Key: key, Node: node, State: "in_progress", Token: r.Token, Owner: r.Owner})
		}
		harness.Sleep(ctx, 10*time.Millisecond+upTo(random, 40*time.Millisecond))
	}
}

// readStale reads the workers' keys from the nodes' own tables.
func (c *Clients) readStale(ctx context.Context, _ int, random *rand.Rand) {
	for ctx.Err() == nil {
		seat := random.IntN(len(c.APIs))
		node, _ := c.Seat(seat)
		c.mu.Lock()
		number := max(1, c.lastKey-random.IntN(2*recentKeys))
		c.mu.Unlock()
		key := c.workerKey(number, random.IntN(2) == 0)
		if r := c.get(seat, key, "?stale=true", 500*time.Millisecond); r.err == nil && r.status == http.StatusOK {
			c.addRead(history.Record{Key: key, Node: node, State: r.State, Token: r.Token, Owner: r.Owner, Body: r.Response.Body})
		}
		harness.Sleep(ctx, upTo(random, 20*time.Millisecond))
	}
}

// reserveOnTwoNodes reserves new keys, each with one owner and a short retention. If a node does
// not respond in time, it sends the same reserve to the next node. The first request stays open, as
// behind a proxy, so that the first node may still handle it after the key is settled.
func (c *Clients) reserveOnTwoNodes(ctx context.Context, id int, random *rand.Rand) {
	var open sync.WaitGroup
	defer open.Wait()
	for n := 0; ctx.Err() == nil; n++ {
		key, owner := fmt.Sprintf("%s-two-nodes-%d-%d", c.Prefix, id, n), fmt.Sprintf("t%d-%d", id, n)
		verb, body := "release", object{"owner": owner}
		if token := c.reserveOnAnyNode(&open, key, owner, random.IntN(len(c.APIs))); token != 0 {
			verb, body = "complete", object{"token": token, "response": object{"status": 200, "body": owner}}
			c.History.Add(func(h *history.History) {
				h.Completions = append(h.Completions, history.Completion{Key: key, Token: token, Body: owner, At: h.Now()})
			})
		}
		settle, cancel := context.WithTimeout(context.Background(), settleTimeout)
		for seat := 0; settle.Err() == nil; seat++ {
			if !c.call(seat, key, verb, time.Second, body).undecided() {
				c.History.Add(func(h *history.History) {
					h.Settled = append(h.Settled, history.SettledKey{Key: key, Owner: owner, At: h.Now()})
				})
				break
			}
			harness.Sleep(settle, 50*time.Millisecond)
		}
		cancel()
		harness.Sleep(ctx, 20*time.Millisecond+upTo(random, 60*time.Millisecond))
	}
}

// reserveOnAnyNode sends the reserve to one node after another until one grants it. It returns the
// token, or 0 if no node does. It adds the requests to open, because some can still be in flight.
func (c *Clients) reserveOnAnyNode(open *sync.WaitGroup, key, owner string, first int) uint64 {
	// The retention is shorter than many faults, so that a late reserve finds the key unused.
	body := object{"fingerprint": "f", "owner": owner, "retention": "1s"}
	tokens := make(chan uint64, len(c.APIs))
	for i := range c.APIs {
		open.Go(func() { tokens <- c.call(first+i, key, "reserve", 10*time.Second, body).Token })
		select {
		case token := <-tokens:
			if token != 0 {
				return token
			}
		case <-time.After(200 * time.Millisecond):
		}
	}
	return 0
}

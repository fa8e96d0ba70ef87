package harness

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// This file is the payment service of the demo and the tests. It counts its charges, so that
// its callers can tell whether an operation ran twice.

// Provider is a payment provider that charges the customer for every request it receives, and keeps
// a ledger of its charges. A charge happens even if the client disconnects, as with a real
// provider.
type Provider struct {
	delay  time.Duration // duration of a charge
	server *http.Server
	addr   string

	losesResponses atomic.Bool

	mu       sync.Mutex
	settled  *sync.Cond // signals that Running is 0
	total    int
	ledger   Ledger
	orders   map[string]map[string]received // by idempotency key and account
	payments map[string]string              // by order: pending or paid
	messages int
	failed   map[string]bool // the idempotency keys of the messages that have failed
}

// accountHeader identifies the account of a request. Two accounts can use the same key.
const accountHeader = "X-Account"

// received is the first order of an account with a key.
type received struct {
	order  Order
	charge string // the ID; "" while the charge is running
}

// Ledger lists the charges of a provider.
type Ledger struct {
	Running int                 `json:"running"` // charges that have not finished
	Charges map[string][]string `json:"charges"` // IDs of the charges of each idempotency key, in order
}

// Order is the body of a request to charge a customer.
type Order struct {
	Order  string `json:"order"`
	Amount int    `json:"amount"` // in cents
}

// NewProvider starts a provider that listens on addr and takes delay for a charge. Close stops it.
func NewProvider(addr string, delay time.Duration) (*Provider, error) {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("starting the payment provider: %w", err)
	}
	p := &Provider{delay: delay, addr: listener.Addr().String(), ledger: Ledger{Charges: map[string][]string{}}, orders: map[string]map[string]received{}}
	p.settled, p.payments, p.failed = sync.NewCond(&p.mu), map[string]string{}, map[string]bool{}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /messages", p.serveMessage)
	mux.HandleFunc("POST /charge", p.serveCharge)
	mux.HandleFunc("POST /orders/{order}/pay", p.serveCharge)
	mux.HandleFunc("GET /orders/{order}/payment", func(w http.ResponseWriter, r *http.Request) {
		p.mu.Lock()
		defer p.mu.Unlock()
		writeJSON(w, map[string]string{"status": cmp.Or(p.payments[r.PathValue("order")], "unpaid")})
	})
	mux.HandleFunc("GET /charges", func(w http.ResponseWriter, _ *http.Request) {
		p.mu.Lock()
		defer p.mu.Unlock()
		writeJSON(w, map[string]int{"charges": p.total, "keys": len(p.ledger.Charges)})
	})
	mux.HandleFunc("GET /charges/{key}", p.serveLookup)
	mux.HandleFunc("GET /ledger", func(w http.ResponseWriter, _ *http.Request) {
		p.mu.Lock()
		defer p.mu.Unlock()
		writeJSON(w, p.ledger)
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, map[string]string{"status": "ready"})
	})
	p.server = &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	go p.server.Serve(listener)
	return p, nil
}

func writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(v) // fails only if the client has disconnected
}

// URL returns the provider's base URL.
func (p *Provider) URL() string { return "http://" + p.addr }

// Close stops the provider.
func (p *Provider) Close() { p.server.Close() }

// LoseResponses makes the provider close the connection without a response after one charge in 100.
func (p *Provider) LoseResponses() { p.losesResponses.Store(true) }

// serveMessage is the operation of docs/quickstart.md, which is not a payment and has no lookup. It
// numbers the messages. With ?fail, the first request with each key gets a 500 and has no effect.
func (p *Provider) serveMessage(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if key := r.Header.Get("Idempotency-Key"); r.URL.Query().Has("fail") && !p.failed[key] {
		p.failed[key] = true
		http.Error(w, "something went wrong", http.StatusInternalServerError)
		return
	}
	p.messages++
	writeJSON(w, map[string]int{"message": p.messages})
}

func (p *Provider) serveCharge(w http.ResponseWriter, r *http.Request) {
	var o Order
	err := json.NewDecoder(io.LimitReader(r.Body, 1<<16)).Decode(&o)
	o.Order = cmp.Or(r.PathValue("order"), o.Order)
	if err != nil && (err != io.EOF || o.Order == "") { // An order in the path needs no body.
		http.Error(w, `expected a body like {"order":"o-1","amount":1299}`, http.StatusBadRequest)
		return
	}
	id := p.charge(r.Header.Get(accountHeader), r.Header.Get("Idempotency-Key"), o)
	if p.losesResponses.Load() && rand.IntN(100) == 0 {
		panic(http.ErrAbortHandler)
	}
	writeCharge(w, http.StatusCreated, id, o)
}

// serveLookup tells a gateway whether a charge happened (docs/lookups.md).
func (p *Provider) serveLookup(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	first, ok := p.orders[r.PathValue("key")][r.Header.Get(accountHeader)]
	p.mu.Unlock()
	switch {
	case !ok:
		w.Header().Set("Onced-Outcome", "not-executed")
		http.Error(w, `{"error":"no such charge"}`, http.StatusNotFound)
		return
	case first.charge == "":
		http.Error(w, `{"error":"the charge is running"}`, http.StatusConflict)
		return
	}
	w.Header().Set("Onced-Original-Status", "201")
	writeCharge(w, http.StatusOK, first.charge, first.order)
}

func writeCharge(w http.ResponseWriter, status int, id string, o Order) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Location", "/charges/"+id)
	w.WriteHeader(status)
	w.Write(ChargeBody(id, o))
}

func (p *Provider) charge(account, key string, o Order) (id string) {
	p.mu.Lock()
	p.ledger.Running++
	p.payments[o.Order] = cmp.Or(p.payments[o.Order], "pending")
	if p.orders[key] == nil {
		p.orders[key] = map[string]received{}
	}
	orders := p.orders[key]
	if _, ok := orders[account]; !ok {
		orders[account] = received{order: o}
	}
	p.mu.Unlock()
	time.Sleep(p.delay)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ledger.Running--; p.ledger.Running == 0 {
		p.settled.Broadcast()
	}
	p.total++
	p.payments[o.Order] = "paid"
	id = fmt.Sprintf("ch_%06d", p.total)
	p.ledger.Charges[key] = append(p.ledger.Charges[key], id)
	if orders[account].charge == "" {
		orders[account] = received{o, id}
	}
	return id
}

// Forget deletes the charges for a key.
func (p *Provider) Forget(key string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, first := range p.orders[key] {
		delete(p.payments, first.order.Order)
	}
	delete(p.orders, key)
	delete(p.ledger.Charges, key)
}

// ChargeBody returns the body of the response to a charge.
func ChargeBody(id string, o Order) []byte {
	return fmt.Appendf(nil, "{\"charge\":%q,\"order\":%q,\"amount\":%d,\"currency\":\"eur\"}\n", id, o.Order, o.Amount)
}

// Ledger waits until no charge is running and returns all charges.
func (p *Provider) Ledger() *Ledger {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.ledger.Running > 0 {
		p.settled.Wait()
	}
	return &Ledger{Charges: maps.Clone(p.ledger.Charges)}
}

// ReadLedger returns the ledger of a provider in another process, once no charge is running.
func ReadLedger(ctx context.Context, url string) (*Ledger, error) {
	for {
		l, err := readLedger(ctx, url)
		if err != nil {
			return nil, fmt.Errorf("reading the provider's ledger: %w", err)
		}
		if l.Running == 0 {
			return l, nil
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func readLedger(ctx context.Context, url string) (*Ledger, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/ledger", nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	l := &Ledger{}
	return l, json.NewDecoder(response.Body).Decode(l)
}

// Of returns the IDs of the charges for a key, in order.
func (l *Ledger) Of(key string) []string { return l.Charges[key] }

// Total returns the number of charges.
func (l *Ledger) Total() (total int) {
	for _, ids := range l.Charges {
		total += len(ids)
	}
	return total
}

// ChargedTwice returns the number of keys that were charged more than once.
func (l *Ledger) ChargedTwice() (keys int) {
	for _, ids := range l.Charges {
		if len(ids) > 1 {
			keys++
		}
	}
	return keys
}

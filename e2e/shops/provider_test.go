//go:build e2e && linux

package shops

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"
)

// charge is an entry of the provider's ledger.
type charge struct {
	ID       string `json:"id"`
	Order    string `json:"order"`
	Amount   int    `json:"amount"` // in minor units
	Currency string `json:"currency"`
	Status   string `json:"status"` // succeeded, declined, or pending
}

// provider is a payment provider that books every request:
//
//	POST /charges          takes {order, amount, currency, card}, and returns the charge with 201, or with 402 for the card "declined"
//	GET /charges?order=X   lists the charges of an order
type provider struct {
	url string

	mu     sync.Mutex
	ledger []charge
	holds  []*hold // for the next charges, in their order
}

func startProvider(t *testing.T) *provider {
	p := &provider{}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /charges", p.serveCharge)
	mux.HandleFunc("GET /charges", func(w http.ResponseWriter, r *http.Request) {
		writeJSON(w, http.StatusOK, p.charges(r.FormValue("order")))
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	p.url = server.URL
	return p
}

func (p *provider) serveCharge(w http.ResponseWriter, r *http.Request) {
	var request struct {
		charge
		Card string `json:"card"`
	}
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil || request.Order == "" {
		http.Error(w, fmt.Sprintf("invalid charge for order %q: %v", request.Order, err), http.StatusBadRequest)
		return
	}
	c, status := request.charge, http.StatusCreated
	c.Status = "succeeded"
	if request.Card == "declined" {
		c.Status, status = "declined", http.StatusPaymentRequired
	}
	h := p.nextHold()
	if !h.pass(w, beforeBooking, c) {
		return
	}
	if c = p.plant(c); h.pass(w, afterBooking, c) {
		writeJSON(w, status, c)
	}
}

// plant books a charge, and returns it with its ID.
func (p *provider) plant(c charge) charge {
	p.mu.Lock()
	defer p.mu.Unlock()
	c.ID = fmt.Sprintf("ch_%d", len(p.ledger)+1)
	p.ledger = append(p.ledger, c)
	return c
}

// all returns the whole ledger.
func (p *provider) all() []charge {
	p.mu.Lock()
	defer p.mu.Unlock()
	return append([]charge{}, p.ledger...)
}

// charges returns the charges of an order, including the declined ones.
func (p *provider) charges(order string) []charge {
	return slices.DeleteFunc(p.all(), func(c charge) bool { return c.Order != order })
}

// want ends the test unless the charges of the order have exactly these statuses.
func (p *provider) want(t *testing.T, order string, statuses ...string) {
	t.Helper()
	got := p.charges(order)
	if !slices.EqualFunc(got, statuses, func(c charge, status string) bool { return c.Status == status }) {
		t.Fatalf("order %s has the charges %v, want %v", order, got, statuses)
	}
}

// point is where the provider holds a charge.
type point string

const (
	beforeBooking point = "before the charge"
	afterBooking  point = "after the charge"
)

// verdict is how a held charge continues.
type verdict int

const (
	released verdict = iota
	dropped
	timedOut
)

// hold stops one charge until the test calls release, drop, or timeOut. The test may do so before the charge arrives.
type hold struct {
	at      point
	arrived chan charge
	verdict chan verdict
}

// hold holds the next charge that no earlier hold takes. The end of the test drops it.
func (p *provider) hold(t *testing.T, at point) *hold {
	h := &hold{at: at, arrived: make(chan charge, 1), verdict: make(chan verdict, 1)}
	t.Cleanup(func() {
		h.drop()
		p.mu.Lock()
		defer p.mu.Unlock()
		p.holds = slices.DeleteFunc(p.holds, func(other *hold) bool { return other == h })
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	p.holds = append(p.holds, h)
	return h
}

// bookLate responds to the next charge with 504, and returns a function that books it after all.
func (p *provider) bookLate(t *testing.T) (book func()) {
	h := p.hold(t, beforeBooking)
	h.timeOut()
	return func() { p.plant(h.wait(t)) }
}

func (p *provider) nextHold() (h *hold) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.holds) > 0 {
		h, p.holds = p.holds[0], p.holds[1:]
	}
	return h
}

// pass waits for the verdict if h holds the charge at this point, and reports whether the charge continues. h can be nil.
func (h *hold) pass(w http.ResponseWriter, at point, c charge) bool {
	if h == nil || h.at != at {
		return true
	}
	h.arrived <- c
	switch <-h.verdict {
	case dropped:
		panic(http.ErrAbortHandler)
	case timedOut:
		writeJSON(w, http.StatusGatewayTimeout, map[string]string{"error": "timeout"})
		return false
	}
	return true
}

// wait returns the charge when it has arrived. Call it only once.
func (h *hold) wait(t *testing.T) (c charge) {
	t.Helper()
	select {
	case c = <-h.arrived:
	case <-time.After(timeout):
		t.Fatal("no charge has arrived at the provider")
	}
	return c
}

// release lets the charge continue.
func (h *hold) release() { h.decide(released) }

// drop closes the connection without a response.
func (h *hold) drop() { h.decide(dropped) }

// timeOut responds with 504.
func (h *hold) timeOut() { h.decide(timedOut) }

func (h *hold) decide(v verdict) {
	select {
	case h.verdict <- v:
	default: // The first verdict counts.
	}
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // The shop may have been killed.
}

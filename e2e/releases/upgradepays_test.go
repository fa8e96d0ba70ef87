//go:build e2e && long && linux

package releases

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
)

const paysRoute = `{match: "POST /orders/{order}/pay", pays: {order: "path:order", lookup: "GET /orders/{order}"}}`

// paysOrder is an order that the gateway protects with pays.
type paysOrder struct {
	state         string // after the first attempt, which uses the card of this name
	first, newKey string // the status or the error code of the first attempt, and of a new key after the upgrade
	attempts      int    // that reach the provider
}

var paysOrders = []paysOrder{
	{"paid", "201", "guard_already_done", 1},
	{"declined", "402", "201", 2},
	{"unknown", "500", "guard_outcome_unknown", 1},
}

// paysLoad makes a first attempt for each order before or during an upgrade, and further attempts afterward.
type paysLoad struct {
	*market
	gateway *shop
	orders  sync.Map // paysOrder by ID
	// Until lookupKnows is set, the lookup says unpaid, so that only the cluster's records can prevent a second charge.
	lookupKnows atomic.Bool
}

func newPaysLoad(m *market, gateway *shop) *paysLoad {
	p := &paysLoad{market: m, gateway: gateway}
	m.mux.HandleFunc("GET /orders/{order}", func(w http.ResponseWriter, _ *http.Request) {
		status := "unpaid"
		if p.lookupKnows.Load() {
			status = "paid"
		}
		fmt.Fprintf(w, `{"status":%q}`, status)
	})
	m.mux.HandleFunc("POST /orders/{order}/pay", func(w http.ResponseWriter, r *http.Request) {
		id := m.record(r.PathValue("order"))
		w.WriteHeader(map[string]int{"paid": 201, "declined": 402, "unknown": 500}[r.URL.Query().Get("card")])
		_, _ = io.WriteString(w, id)
	})
	return p
}

// attempt sends a payment once, and checks its status or its error code.
func (p *paysLoad) attempt(id, key, card, want string) {
	got, err := p.send(p.gateway, customerRequest("POST /orders/"+id+"/pay?card="+card, id+"-"+key))
	if err != nil || cmp.Or(got.code(), strconv.Itoa(got.Status)) != want {
		p.Errorf("the %s key of %s got %s, want %s (error: %v)", key, id, got, want, err)
	}
}

func (p *paysLoad) begin(n int) {
	o := paysOrders[n%len(paysOrders)]
	id := fmt.Sprint(o.state, "-", n)
	p.attempt(id, "first", o.state, o.first)
	p.orders.Store(id, o)
	p.count(fmt.Sprintf("orders with pays that were %s %s the upgrade", o.state, p.phase.Load()))
}

// finish retries each order with its own key and with new keys.
func (p *paysLoad) finish() {
	for key, value := range p.orders.Range {
		id, o := key.(string), value.(paysOrder)
		if o.state == "unknown" {
			o.first = "outcome_unknown"
		}
		p.attempt(id, "first", o.state, o.first)
		p.attempt(id, "second", "paid", o.newKey)
	}
	p.lookupKnows.Store(true)
	for key, value := range p.orders.Range {
		id, o := key.(string), value.(paysOrder)
		p.attempt(id, "third", "paid", "guard_already_done")
		if got := p.recorded(id); len(got) != o.attempts {
			p.Fatalf("the provider got %d attempts for %s, want %d", len(got), id, o.attempts)
		}
		p.count("orders with pays that were charged once")
	}
}

//go:build e2e && long && linux

package frameworks

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
)

// payout is a line of a worker's input, and the body of its call to the bank.
type payout struct {
	Key, Order, Card string
	Amount           int
}

func payoutOf(order string) payout { return payout{"payout-" + order, order, "visa", 1299} }

func (p payout) String() string { return fmt.Sprintf("%s,%s,%s,%d", p.Key, p.Order, p.Card, p.Amount) }

type transfer struct {
	ID   string `json:"id"`
	Paid bool   `json:"paid"`
}

// transferOf returns the charge with an index in the ledger of an order.
func transferOf(order string, index int) transfer {
	return transfer{fmt.Sprintf("tr_%s_%d", order, index), true}
}

// payday is a sale whose bank also offers the API that examples/spring calls.
type payday struct {
	*sale
	jar       string
	transfers string   // the URL of that API, to which a caller appends its name
	senders   sync.Map // the name of the caller that sent the latest transfer of each order
}

func newPayday(t *testing.T, jar string) *payday {
	d := &payday{sale: &sale{T: t, site: site{bank: newBank(), cluster: ownCluster(t, 3)}, counts: map[string]int{}}, jar: jar}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /{caller}", d.book)
	mux.HandleFunc("GET /{caller}", d.search)
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	t.Cleanup(d.report)
	d.transfers = server.URL + "/"
	return d
}

func (d *payday) book(w http.ResponseWriter, r *http.Request) {
	var p payout
	if err := json.NewDecoder(r.Body).Decode(&p); err != nil { // The caller may have been killed.
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	d.senders.Store(p.Order, r.PathValue("caller"))
	result := transfer{ID: "tr_declined"}
	d.bank.update(p.Order, func(l *ledger) {
		if p.Card != "declined" {
			result = transferOf(p.Order, len(l.charges))
			l.apply("charge", p.Key)
		}
	})
	d.bank.pass(call{charging, p.Order})
	if p.Card == "interrupted" && result == transferOf(p.Order, 0) {
		d.count("bank: paid, but responded with 503")
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(result) // fails only if the caller was killed
}

// search lists the transfers of an order, or of a key from payoutOf.
func (d *payday) search(w http.ResponseWriter, r *http.Request) {
	key, order := r.FormValue("key"), r.FormValue("order")
	if key != "" {
		order = strings.TrimPrefix(key, "payout-")
	}
	found := []transfer{}
	for i, payer := range d.bank.update(order, func(l *ledger) { l.lookups++ }).charges {
		if key == "" || key == payer {
			found = append(found, transferOf(order, i))
		}
	}
	if key != "" {
		d.count(fmt.Sprintf("bank: lookups of a key that found %d", len(found)))
	}
	d.bank.pass(call{lookingUp, order})
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(found) // fails only if the caller was killed
}

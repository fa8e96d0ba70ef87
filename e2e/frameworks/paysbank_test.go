//go:build e2e && linux

package frameworks

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
)

// lookingUp is the stage at which the bank has read an order for a lookup. The other stages of a bank are its actions.
const lookingUp stage = "lookup"

// An action is a call of a handler to the bank. Its exported fields tell the handler how to end.
type action struct {
	leaves  string // the status of the order afterward, or "" for no change; "paid" is a charge
	Status  int    `json:"status"`
	Outcome string `json:"outcome"` // for Onced-Outcome
	Throw   string `json:"throw"`   // "own" for the framework's error, or "mapped" for one that an error handler maps
	Charge  string `json:"charge"`
}

var actions = map[string]action{
	"charge":            {leaves: "paid", Status: 201},
	"charge-400":        {leaves: "paid", Status: 400},
	"charge-429":        {leaves: "paid", Status: 429},
	"charge-500":        {leaves: "paid", Status: 500},
	"charge-throw-400":  {leaves: "paid", Status: 400, Throw: "own"},
	"charge-throw-429":  {leaves: "paid", Status: 429, Throw: "own"},
	"charge-mapped-409": {leaves: "paid", Status: 409, Throw: "mapped"},
	"decline":           {leaves: "failed", Status: 402},
	"decline-200":       {leaves: "failed", Status: 200},
	"3ds":               {leaves: "pending", Status: 200},
	"3ds-marked":        {leaves: "pending", Status: 200, Outcome: "declined"},
	"refund":            {leaves: "failed"},
	"hold-stock":        {},
	"free-stock":        {},
	"confirm":           {Status: 201},
	"reject":            {Status: 402},
	"reject-marked":     {Status: 402, Outcome: "declined"},
}

// bank is a payment provider that knows the status of each order. It never deduplicates. Its holds name an order instead of
// a key, and delay the response to a call that has had its effect.
type bank struct {
	provider
	ledgers map[string]*ledger
}

// ledger is what a bank knows about an order.
type ledger struct {
	status           string   // "" = unpaid
	charges          []string // the key of each
	actions, lookups int
	loseNext         bool // The next action has no effect, as if the handler had not sent it yet.

	fakeStatus int // If it is set, lookups get it and fakeBody instead of the truth.
	fakeBody   string
}

func newBank() *bank {
	return &bank{provider: provider{holds: map[call]*hold{}}, ledgers: map[string]*ledger{}}
}

// listen serves the actions and the lookups until the test ends.
func (b *bank) listen(t *testing.T, act, lookUp http.HandlerFunc) {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /{action}", act)
	mux.HandleFunc("GET /status/{order...}", lookUp)
	b.Server = httptest.NewServer(mux)
	t.Cleanup(b.Close)
}

// update changes the ledger of an order, and returns a copy.
func (b *bank) update(order string, change func(*ledger)) ledger {
	b.mu.Lock()
	defer b.mu.Unlock()
	l := cmp.Or(b.ledgers[order], &ledger{})
	b.ledgers[order] = l
	change(l)
	return *l
}

func (b *bank) read(order string) ledger { return b.update(order, func(*ledger) {}) }

// apply books an action for a key, and returns the bank's response.
func (l *ledger) apply(name, key string) action {
	a := actions[name]
	if l.loseNext {
		l.loseNext = false
		return a
	}
	l.actions++
	l.status = cmp.Or(a.leaves, l.status)
	if a.leaves == "paid" {
		l.charges, a.Charge = append(l.charges, key), key
	}
	return a
}

func (b *bank) act(w http.ResponseWriter, r *http.Request) {
	name, order := r.PathValue("action"), r.FormValue("ledger")
	var a action
	b.update(order, func(l *ledger) { a = l.apply(name, r.FormValue("key")) })
	b.pass(call{stage(name), order})
	_ = json.NewEncoder(w).Encode(a) // fails only if the service was killed
}

// private is in the response to each lookup. No client may see it.
const private = "the private receipt"

func statusBody(status string) string {
	return fmt.Sprintf(`{"status":%q,"receipt":%q}`, status, private)
}

func (b *bank) lookUp(w http.ResponseWriter, r *http.Request) {
	l := b.update(r.PathValue("order"), func(l *ledger) { l.lookups++ })
	b.pass(call{lookingUp, r.PathValue("order")})
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(cmp.Or(l.fakeStatus, http.StatusOK))
	_, _ = io.WriteString(w, cmp.Or(l.fakeBody, statusBody(cmp.Or(l.status, "unpaid")))) // fails only if the service was killed
}

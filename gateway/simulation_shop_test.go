//go:build slow

package gateway

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
)

// simulatedShop is the service of TestSimulationOfOrders. It prevents no duplicates, but reports them.
type simulatedShop struct {
	*simulation
	protection

	mu       sync.Mutex
	receipts map[onced.ID]string      // of the charges that have a key
	charges  map[string][]string      // the receipts of each order
	latest   map[string]*http.Request // the attempt for each order that arrived last
	mentions map[string][]string      // the texts that identify each order's lines in the log
}

func newSimulatedShop(s *simulation, p protection) *simulatedShop {
	return &simulatedShop{
		simulation: s,
		protection: p,
		receipts:   map[onced.ID]string{},
		charges:    map[string][]string{},
		latest:     map[string]*http.Request{},
		mentions:   map[string][]string{},
	}
}

func simulatedOrderOf(r *http.Request) string { return strings.Split(r.URL.Path, "/")[2] }

// receive notes the arrival of a request, and exposes it to the faults.
func (s *simulatedShop) receive(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodPost {
		order := simulatedOrderOf(r)
		s.log.Info("simulation: attempt", "order", order, "key", chargeID(r).Key)
		s.mu.Lock()
		s.latest[order] = r
		s.mentions[order] = append(s.mentions[order], " key_digest="+chargeID(r).Digest())
		s.mu.Unlock()
		takes, _ := time.ParseDuration(r.Header.Get("Takes"))
		time.Sleep(takes)
	}
	s.serve(w, r)
}

// ServeHTTP handles a payment, the lookup of a key, or the lookup of an order.
func (s *simulatedShop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.Method == http.MethodPost:
		s.pay(w, r)
	case r.URL.Path == "/charges":
		receipt := s.receiptOf(onced.ID{Tenant: r.Header.Get("X-Account"), Key: onced.Key(r.URL.Query().Get("key"))})
		if receipt == "" {
			notExecuted(w, r)
		}
		io.WriteString(w, receipt)
	case len(s.chargesOf(simulatedOrderOf(r))) > 0 && !s.missesCharges:
		io.WriteString(w, `{"status":"paid"}`)
	default:
		io.WriteString(w, `{"status":"unpaid"}`)
	}
}

func (s *simulatedShop) pay(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Get("card") == declinedCard {
		w.WriteHeader(http.StatusPaymentRequired)
		return
	}
	receipt, violation := s.charge(r)
	if violation != "" {
		s.violateOrder(simulatedOrderOf(r), "%s", violation)
	}
	w.WriteHeader(http.StatusCreated)
	io.WriteString(w, receipt)
}

// charge stores a charge. violation is empty if the route allows it.
func (s *simulatedShop) charge(r *http.Request) (receipt, violation string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	order, id := simulatedOrderOf(r), chargeID(r)
	switch {
	case s.receipts[id] != "":
		violation = "a key was charged twice"
	case s.chargesOnce() && len(s.charges[order]) > 0:
		violation = "the order was charged twice"
	case s.isGuarded() && s.latest[order] != r:
		violation = "an attempt started while another could still charge"
	}
	receipt = fmt.Sprintf("%s: charge %d of %s", id.Tenant, len(s.charges[order])+1, order)
	s.charges[order] = append(s.charges[order], receipt)
	if id.Key != "" {
		s.receipts[id] = receipt
	}
	return receipt, violation
}

func (s *simulatedShop) receiptOf(id onced.ID) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.receipts[id]
}

func (s *simulatedShop) chargesOf(order string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.charges[order])
}

// violateOrder fails the test, and prints the history of an order.
func (s *simulatedShop) violateOrder(order, format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	message := fmt.Sprintf("%s, wait %s, %s: ", s.name, s.route.Wait, order) + fmt.Sprintf(format, args...)
	s.fail(append([]string{" order=" + order + " "}, s.mentions[order]...), message)
}

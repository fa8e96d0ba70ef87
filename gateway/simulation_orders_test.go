//go:build slow

package gateway

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
)

// TestSimulationOfOrders has the faults of TestSimulation, but its customers pay each order with many keys, or without
// one. The seeds go through all protections, each with every value of wait. The test checks these rules:
//
//   - No key is charged twice. With once_per or pays, no order is.
//   - With any guard, no attempt starts while another one for its order can still charge.
//   - A success carries the client's own receipt, and guard_already_done means that the order has a charge.
//   - After the faults end, every order can be paid, unless its route leaves unknown outcomes to an operator.
//   - Each gateway then has all of its slots again, and duplicates wait for as long as the route says.
func TestSimulationOfOrders(t *testing.T) {
	simulate(t, 2*len(protections)*len(simulatedWaits), runOrderSimulation)
}

const (
	goodCard       = "good"
	declinedCard   = "declined"
	simulatedSlots = 4 // max_concurrent
	slowPayment    = 4 * time.Second
)

var simulatedWaits = []time.Duration{30 * time.Second, 0, time.Second}

// protection is a way to protect the payments of orders.
type protection struct {
	name          string
	route         Route
	needsOperator bool // nothing else settles an unknown outcome
	missesCharges bool // the lookup of an order always says unpaid
}

var (
	payUnguarded = Route{Match: payOnce.Match}
	payInTurns   = Route{Match: payOnce.Match, Labels: orderLabel, OneAtATime: &Guard{Label: "order"}}

	protections = []protection{
		{name: "no guard", route: payUnguarded, needsOperator: true},
		{name: "no guard with a lookup", route: with(payUnguarded, addLookup)},
		{name: "once_per", route: payOnce, needsOperator: true},
		{name: "once_per with a lookup", route: with(payOnce, addLookup)},
		{name: "one_at_a_time", route: payInTurns, needsOperator: true},
		{name: "one_at_a_time with a lookup", route: with(payInTurns, addLookup)},
		{name: "pays", route: paysRoute()},
		{name: "pays with a lookup of keys", route: paysRoute(addLookup)},
		{name: "pays without proof", route: paysRoute(withoutProof), needsOperator: true, missesCharges: true},
		{name: "pays without keys", route: paysRoute(optionalKey)},
	}
)

func (p protection) chargesOnce() bool { return p.route.OncePer != nil || p.route.Pays != nil }
func (p protection) isGuarded() bool   { return p.chargesOnce() || p.route.OneAtATime != nil }
func (p protection) isKeyless() bool   { return p.route.Key == "optional" }

// orderSimulation is one run of TestSimulationOfOrders.
type orderSimulation struct {
	*simulatedShop
	wait time.Duration
}

func runOrderSimulation(base *simulation) {
	seed := int(base.seed)
	s := orderSimulation{
		simulatedShop: newSimulatedShop(base, protections[seed%len(protections)]),
		wait:          simulatedWaits[seed/len(protections)%len(simulatedWaits)],
	}
	s.route.Wait = Duration(s.wait.String())
	s.route.MaxConcurrent = routes.Count(fmt.Sprint(simulatedSlots))
	s.service = s.simulatedShop
	s.start(s.route, s.receive)
	defer s.stop()

	orders := []string{"order1", "order2", "order3", "order4", "order5", "order6"}
	var customers sync.WaitGroup
	for _, order := range orders {
		for tab := range 3 {
			customers.Go(func() { s.runTab(order, tab) })
		}
	}
	s.runFaults()
	customers.Wait()
	time.Sleep(2 * time.Minute) // until all gateways are connected, and all attempts have ended
	for _, order := range orders {
		s.checkPayable(order)
	}
	for gateway := range s.gateways {
		s.checkSlots(gateway)
	}
	s.checkWaiting()
}

// orderRequest is a request to pay an order.
type orderRequest struct {
	order, account, card string
	key                  string // empty if there is none
	gateway              int
	takes                time.Duration // in the service
	async                bool
}

// orderReply is what a client learns from a response.
type orderReply struct {
	Code   onced.Code
	Retry  onced.Advice
	status int
	took   time.Duration
}

func (r orderReply) succeeded() bool {
	return r.status == http.StatusOK || r.status == http.StatusCreated
}

// click returns a request for an order. Requests with the same number are equal.
func (s orderSimulation) click(order string, number int) orderRequest {
	r := orderRequest{order: order, account: "ann", card: goodCard}
	if !s.isKeyless() || number%2 == 1 {
		r.key = fmt.Sprint(order, "-", number)
	}
	return r
}

// runTab pays an order from one of its browser tabs, which share their keys. It ignores all advice.
func (s orderSimulation) runTab(order string, tab int) {
	time.Sleep(s.random(order).upTo(faultsDuration / 2))
	name := fmt.Sprint(order, " tab ", tab)
	for number := 0; number < 4 && !s.faultsEnded.Load(); {
		random := s.random(name)
		time.Sleep(random.upTo([]time.Duration{time.Second, 3 * time.Second, 15 * time.Second}[random.IntN(3)]))
		request := s.click(order, number)
		request.gateway = random.IntN(len(s.gateways))
		request.async = random.IntN(6) == 0
		if number == 0 && order <= "order2" {
			request.card = declinedCard
		}
		if tab == 0 && s.route.Pays != nil { // Only these orders span accounts.
			request.account = "bob"
		}
		reply := s.request(request)
		if reply.succeeded() || reply.Code == onced.CodeGuardDone || random.IntN(4) == 0 {
			number++
		}
	}
}

func (s orderSimulation) post(o orderRequest) (response *httptest.ResponseRecorder) {
	defer recoverAbort(&response)
	r := httptest.NewRequest(http.MethodPost, "/orders/"+o.order+"/pay?card="+o.card, strings.NewReader("{}"))
	r.Header.Set("X-Account", o.account)
	r.Header.Set("Takes", o.takes.String())
	if o.key != "" {
		r.Header.Set(onced.KeyHeader, o.key)
	}
	if o.async {
		r.Header.Set("Prefer", "respond-async")
	}
	response = httptest.NewRecorder()
	s.gateways[o.gateway].Load().ServeHTTP(response, r)
	return response
}

// request sends a request once, and compares its response with the charges.
func (s orderSimulation) request(r orderRequest) orderReply {
	start := time.Now()
	response := s.post(r)
	reply := orderReply{status: response.Code, took: time.Since(start)}
	json.Unmarshal(response.Body.Bytes(), &reply) // Only the gateway's errors are JSON.
	s.log.Info("simulation: response", "order", r.order, "account", r.account, "key", r.key, "reply", reply)
	body := strings.TrimSpace(response.Body.String())
	switch {
	case reply.succeeded() && !s.isReceiptFor(r, body):
		s.violateOrder(r.order, "a client received a success without its own receipt: %q", body)
	case reply.Code == onced.CodeGuardDone && len(s.chargesOf(r.order)) == 0:
		s.violateOrder(r.order, "an order without a charge was refused as done")
	case reply.status == http.StatusPaymentRequired && r.card != declinedCard:
		s.violateOrder(r.order, "a client received the decline of another card")
	}
	return reply
}

func (s orderSimulation) isReceiptFor(r orderRequest, body string) bool {
	if r.key != "" && body != s.receiptOf(onced.ID{Tenant: r.account, Key: onced.Key(r.key)}) {
		return false
	}
	return strings.HasPrefix(body, r.account) && slices.Contains(s.chargesOf(r.order), body)
}

// insist repeats a request for up to two minutes, while the gateway advises that.
func (s orderSimulation) insist(r orderRequest) orderReply {
	for start := time.Now(); ; time.Sleep(5 * time.Second) {
		reply := s.request(r)
		if reply.Retry != onced.RetrySameKey || time.Since(start) > 2*time.Minute {
			return reply
		}
	}
}

// checkPayable verifies that the faults have not left an order blocked.
func (s orderSimulation) checkPayable(order string) {
	reply := s.insist(s.click(order, 100))
	isDone := s.chargesOnce() && reply.Code == onced.CodeGuardDone
	awaitsOperator := s.needsOperator && reply.Code == onced.CodeGuardUnknown && reply.Retry == onced.RetryStop
	if !reply.succeeded() && !isDone && !awaitsOperator {
		s.violateOrder(order, "the order is still blocked after the faults: %+v", reply)
	}
}

// checkSlots verifies that a gateway runs exactly max_concurrent payments at once.
func (s orderSimulation) checkSlots(gateway int) {
	trial := s.click(fmt.Sprint("trial", gateway), 0)
	trial.gateway = gateway
	s.insist(trial) // The gateway may have yet to learn that the service is back.
	var payments sync.WaitGroup
	for slot := range simulatedSlots + 1 {
		r := s.click(fmt.Sprint("gateway", gateway, "slot", slot), 0)
		r.gateway = gateway
		r.takes = slowPayment
		payments.Go(func() {
			if reply := s.request(r); reply.succeeded() != (slot < simulatedSlots) {
				s.violateOrder(r.order, "payment %d for %d slots got %+v", slot+1, simulatedSlots, reply)
			}
		})
		time.Sleep(200 * time.Millisecond)
	}
	payments.Wait()
}

// checkWaiting verifies the responses to an equal request and to a new key that arrive during a payment.
func (s orderSimulation) checkWaiting() {
	const order = "contested"
	var requests sync.WaitGroup
	expect := func(r orderRequest, code onced.Code, after time.Duration) {
		r.gateway = s.random(r.key).IntN(len(s.gateways))
		requests.Go(func() {
			reply := s.request(r)
			isOnTime := (reply.took - after).Abs() < 700*time.Millisecond
			if reply.Code != code || reply.succeeded() != (code == "") || !isOnTime {
				s.violateOrder(order, "the key %q got %+v, want the code %q after %s", r.key, reply, code, after)
			}
		})
	}
	first := s.click(order, 0)
	first.takes = slowPayment
	expect(first, "", slowPayment)
	time.Sleep(time.Second)
	left := slowPayment - time.Second

	if s.wait > left || s.isKeyless() {
		expect(first, "", left)
	} else {
		expect(first, onced.CodeRequestInProgress, s.wait)
	}
	other := s.click(order, 1)
	switch {
	case !s.isGuarded():
		expect(other, "", 0)
	case s.wait < left:
		expect(other, onced.CodeGuardInProgress, s.wait)
	case s.chargesOnce():
		expect(other, onced.CodeGuardDone, left)
	default:
		expect(other, "", left)
	}
	requests.Wait()
}

//go:build slow

package gateway

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/lab/seeds"
	"github.com/onced/onced/lab/testenv"
)

// TestSimulation runs a payment service, three gateways, and their clients in virtual time. Gateways crash and lose
// their connection to the cluster. The service is slow, fails, and loses responses. The test checks these rules:
//
//   - No operation is charged twice.
//   - A client receives a success only if its operation was charged exactly once, and never the response of another
//     operation.
//   - After the faults end, every key is settled. A completed key has exactly one charge, and a free key has none.
//
// ONCED_SEEDS sets the number of runs, and ONCED_SEED the first seed. A seed determines the random decisions, but not
// the order in which goroutines run.
func TestSimulation(t *testing.T) {
	simulate(t, 48, runSimulation)
}

// simulate calls run in virtual time for count seeds.
func simulate(t *testing.T, count int, run func(*simulation)) {
	for seed := range seeds.All(t, count) {
		if t.Failed() {
			break
		}
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) { run(newSimulation(t, uint64(seed))) })
		})
	}
}

const (
	serviceTimeout = 10 * time.Second // the route's timeout
	probeAfter     = 5 * time.Second
	faultsDuration = 2 * time.Minute
	settleTimeout  = 3 * time.Hour // for lookups after the faults
)

// simulation is one run with gateways, a cluster, and faults. The ID of an operation consists of the client's account
// and key.
type simulation struct {
	t           *testing.T
	seed        uint64
	history     *logBuffer
	log         *slog.Logger // of the simulation and the gateways; writes to history
	config      Config       // of the gateways
	ledger      *ledger
	service     http.Handler  // what a request reaches unless there is a fault
	table       *hookedKeeper // the table of the cluster
	gateways    [3]atomic.Pointer[simulatedGateway]
	faultsEnded atomic.Bool
}

func newSimulation(t *testing.T, seed uint64) *simulation {
	s := &simulation{t: t, seed: seed, history: newLogBuffer(), ledger: &ledger{}, table: newHookedKeeper()}
	s.log = slog.New(slog.NewTextHandler(s.history, &slog.HandlerOptions{Level: slog.LevelDebug}))
	return s
}

// start starts the gateways with one route, and an upstream that must call serve.
func (s *simulation) start(route Route, upstream http.HandlerFunc) {
	s.config = s.randomConfig(route)
	startLedgerBehind(s.t, s.ledger, upstream)
	for i := range s.gateways {
		s.startGateway(i)
	}
}

func (s *simulation) stop() {
	for i := range s.gateways {
		s.gateways[i].Load().crash()
	}
	time.Sleep(2 * time.Minute) // until all goroutines have ended
}

// runFaults disturbs the gateways for faultsDuration, and then ends all faults.
func (s *simulation) runFaults() {
	for start := time.Now(); time.Since(start) < faultsDuration; {
		time.Sleep(s.random("pause between faults").upTo(20 * time.Second))
		s.disturbGateway()
	}
	s.faultsEnded.Store(true)
}

// runSimulation lets clients send operations while there are faults, and then checks that all operations are settled.
func runSimulation(s *simulation) {
	route := probing
	route.Wait = []Duration{"0s", "30s"}[s.seed%2]
	s.service = s.ledger
	s.start(route, s.serve)
	defer s.stop()
	var ids []onced.ID
	var clients sync.WaitGroup
	for i := range 8 {
		id := onced.ID{Tenant: "account" + strconv.Itoa(i%2), Key: onced.Key("key" + strconv.Itoa(i/2))}
		ids = append(ids, id)
		for client := range 3 {
			clients.Go(func() { s.runClient(fmt.Sprint("client ", client, id), id) })
		}
	}
	s.runFaults()
	clients.Wait()
	for _, id := range ids {
		s.checkSettled(id)
	}
}

func (s *simulation) randomConfig(route Route) Config {
	random := s.random("configuration")
	route.Timeout = Duration(serviceTimeout.String())
	if route.Probe != "" || route.Pays != nil {
		route.ProbeAfter = Duration(probeAfter.String())
	}
	route.MaxResponse = "2KiB"
	route.Lease = []Duration{"500ms", "2s", "30s"}[random.IntN(3)]
	route.ReuseConnections = random.IntN(2) == 0
	config := Config{Upstream: "http://payments", Tenant: "header:X-Account", Routes: []Route{route}}
	if random.IntN(2) == 0 {
		config.ProbeHeaders = map[string]string{"Authorization": "Bearer gateway"}
	}
	return config
}

// randomNumbers makes the random decisions about one event.
type randomNumbers struct {
	*rand.Rand
	faults bool // whether there can be faults
}

// random returns random numbers for what happens to subject now. They depend only on the seed, the subject, and the
// time. With one sequence for all events, every decision would change if two goroutines ran in another order.
func (s *simulation) random(subject string) randomNumbers {
	hash := fnv.New64a()
	fmt.Fprint(hash, subject, time.Now().UnixNano())
	return randomNumbers{rand.New(rand.NewPCG(s.seed, hash.Sum64())), !s.faultsEnded.Load()}
}

// fault reports whether a fault happens, which has the probability 1/n.
func (r randomNumbers) fault(n int) bool { return r.IntN(n) == 0 && r.faults }

// upTo returns a random duration. It is often close to the limit, because that finds more bugs.
func (r randomNumbers) upTo(limit time.Duration) time.Duration {
	if r.IntN(3) == 0 {
		return limit - time.Duration(r.Int64N(int64(time.Millisecond)))
	}
	return time.Duration(r.Int64N(int64(limit)))
}

// runClient repeats an operation until it succeeds.
func (s *simulation) runClient(name string, id onced.ID) {
	time.Sleep(s.random(name).upTo(faultsDuration / 2))
	for !s.faultsEnded.Load() {
		random := s.random(name)
		response := s.send(random, id)
		if response.Code == http.StatusOK || response.Code == http.StatusCreated {
			if body := strings.TrimSpace(response.Body.String()); body != id.Tenant+" "+string(id.Key) {
				s.violate(id, "a client received the response of another operation: %q", body)
			}
			if n := s.ledger.count(id); n != 1 {
				s.violate(id, "a client received a success after %d charges", n)
			}
			return
		}
		time.Sleep(random.upTo([]time.Duration{time.Second, 5 * time.Second, 30 * time.Second}[random.IntN(3)]))
	}
}

// send sends an operation once, through any gateway and to any host of the service.
func (s *simulation) send(random randomNumbers, id onced.ID) (response *httptest.ResponseRecorder) {
	defer recoverAbort(&response)
	key, header := string(id.Key), http.Header{}
	if random.IntN(2) == 0 {
		key = strconv.Quote(key)
	}
	if random.IntN(4) == 0 {
		header["Prefer"] = []string{"respond-async"}
	}
	g := s.gateways[random.IntN(len(s.gateways))].Load()
	return sendPayment(g.Gateway, id.Tenant, []string{"a", "b"}[random.IntN(2)], key, header)
}

// recoverAbort sets an empty response if the gateway has closed the connection, because its response is incomplete.
func recoverAbort(response **httptest.ResponseRecorder) {
	switch cause := recover(); cause {
	case nil:
	case http.ErrAbortHandler:
		*response = &httptest.ResponseRecorder{Body: &bytes.Buffer{}}
	default:
		panic(cause)
	}
}

// serve passes charges and lookups on to the service. Anything can go wrong, except for what the documentation requires
// of a service: lookups find every charge, and the service continues for at most probe_after after the gateway has
// disconnected.
func (s *simulation) serve(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body) // otherwise, the server does not notice the end of the connection
	random := s.random(fmt.Sprint(r.Method, r.URL, r.Header["X-Account"], r.Header[onced.KeyHeader]))
	if random.fault(10) { // the connection breaks, but the service continues
		go func() {
			time.Sleep(random.upTo(probeAfter))
			s.execute(httptest.NewRecorder(), r)
		}()
		panic(http.ErrAbortHandler)
	}
	if random.fault(4) {
		select {
		case <-time.After(random.upTo(2 * serviceTimeout)):
		case <-r.Context().Done():
			time.Sleep(random.upTo(probeAfter))
		}
	}
	switch {
	case random.fault(10):
		panic(http.ErrAbortHandler)
	case random.fault(10):
		w.WriteHeader(http.StatusTooManyRequests)
		return
	case random.fault(20):
		w.WriteHeader(http.StatusBadGateway)
		return
	case random.fault(10):
		s.execute(httptest.NewRecorder(), r)
		w.WriteHeader(http.StatusInternalServerError)
		return
	}
	s.execute(w, r)
	if random.fault(10) { // the response is too large for a record
		io.WriteString(w, strings.Repeat(" ", 5000))
	}
	if random.fault(10) { // the response can arrive after the timeout
		time.Sleep(random.upTo(serviceTimeout + probeAfter))
	}
	if random.fault(10) { // the response is lost or incomplete
		panic(http.ErrAbortHandler)
	}
}

func (s *simulation) execute(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodPost {
		s.log.Info("simulation: charge", "key_digest", chargeID(r).Digest(), "host", r.Host, "token", r.Header.Get(outbound.TokenHeader))
	}
	s.service.ServeHTTP(w, r)
}

// simulatedGateway is a gateway that can crash and lose its connection to the cluster.
type simulatedGateway struct {
	*Gateway
	offlineUntil atomic.Int64       // when the cluster can be reached again, in Unix nanoseconds
	disconnect   context.CancelFunc // closes the connections to the service
}

func (s *simulation) startGateway(i int) {
	connected, disconnect := context.WithCancel(context.Background())
	g := &simulatedGateway{disconnect: disconnect}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := s.ledger.Dial(ctx, network, address)
		if err == nil {
			context.AfterFunc(connected, func() { conn.Close() })
		}
		return conn, err
	}
	transmit := func() error { // before and after each call to the cluster, because the response can also be lost
		random := s.random("cluster connection of gateway " + strconv.Itoa(i))
		maxDelay := 10 * time.Millisecond
		if random.fault(20) {
			maxDelay = DefaultRequestTimeout
		}
		time.Sleep(random.upTo(maxDelay))
		if time.Now().UnixNano() < g.offlineUntil.Load() || random.fault(30) {
			return unavailable()
		}
		return nil
	}
	keeper := &hookedKeeper{
		Keeper: s.table.Keeper, reserve: transmit, complete: transmit, release: transmit, renew: transmit, get: transmit, after: transmit,
	}
	var err error
	g.Gateway, err = New(s.config, Deps{Keeper: keeper, Dial: dial, Logger: s.log.With("gateway", i)})
	if err != nil {
		s.t.Fatal(err)
	}
	s.gateways[i].Store(g)
}

func (g *simulatedGateway) crash() {
	g.offlineUntil.Store(math.MaxInt64)
	g.disconnect()
	stop(g.Gateway)
}

// disturbGateway restarts a gateway after a crash, or disconnects it from the cluster for a while.
func (s *simulation) disturbGateway() {
	random := s.random("fault of a gateway")
	i := random.IntN(len(s.gateways))
	g := s.gateways[i].Load()
	if random.IntN(2) == 0 {
		s.log.Info("simulation: gateway crashes and restarts", "gateway", i)
		g.crash()
		s.startGateway(i)
		return
	}
	duration := random.upTo(40 * time.Second)
	s.log.Info("simulation: gateway loses the cluster", "gateway", i, "duration", duration)
	g.offlineUntil.Store(time.Now().Add(duration).UnixNano())
}

// checkSettled waits until the outcome of an operation is known, and compares it with the charges.
func (s *simulation) checkSettled(id onced.ID) {
	start, state := time.Now(), stateOf(s.t, s.table, id.Tenant, string(id.Key))
	for state != onced.StateCompleted && state != onced.StateAbsent {
		if time.Since(start) > settleTimeout {
			s.violate(id, "the key was never settled; its record is %s", state)
			return
		}
		time.Sleep(time.Minute)
		state = stateOf(s.t, s.table, id.Tenant, string(id.Key))
	}
	if n := s.ledger.count(id); n > 1 || (n == 1) != (state == onced.StateCompleted) {
		s.violate(id, "the record is %s after %d charges", state, n)
	}
}

// violate fails the test. It prints the log lines about an operation and about the faults of gateways.
func (s *simulation) violate(id onced.ID, format string, args ...any) {
	s.fail([]string{" key_digest=" + id.Digest()}, fmt.Sprintf(format, args...))
}

// fail fails the test. It prints the log lines that contain one of the texts, and those about the faults of gateways.
func (s *simulation) fail(texts []string, message string) {
	if s.t.Failed() {
		return // the first violation explains the others
	}
	var history strings.Builder
	for line := range strings.Lines(s.history.String()) {
		contains := func(text string) bool { return strings.Contains(line, text) }
		if slices.ContainsFunc(texts, contains) || contains("simulation: gateway") {
			history.WriteString(strings.TrimPrefix(line, "time=2000-01-01T")) // when virtual time starts
		}
	}
	s.t.Errorf("seed %d: %s\n\nHistory:\n%s\nTo run only this seed: ONCED_SEED=%d ONCED_SEEDS=1 go test -tags slow -run '%s$' ./gateway",
		s.seed, message, &history, s.seed, path.Dir(s.t.Name()))
}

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

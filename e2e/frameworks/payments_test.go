//go:build e2e && long && linux

package frameworks

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/seeds"
	"github.com/onced/onced/lab/testenv"
)

const (
	saleOrders = 3000
	saleWave   = 100 // new orders for each kill of a service
	saleOpen   = 200 // the next wave waits while more orders are open
)

// TestPayments pays each order from three tabs through different payers, while processes are killed and backups are restored.
// Each order must be charged once, without an operator. The seed decides the cards, the payers, and the victims.
func TestPayments(t *testing.T) {
	for seed := range seeds.All(t, 1) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			s := newSale(t, uint64(seed))
			defer s.report()
			s.sell()
			s.revisit()
			s.verify()
		})
	}
}

// sale is a cluster with all payers under load.
type sale struct {
	*testing.T
	site     // without processes
	sites    []site
	random   *rand.Rand // only for the test's goroutine
	plans    []plan     // by the number of the order
	finished atomic.Int64
	revived  []onced.ID // the records that were open right after a restore

	mu     sync.Mutex
	counts map[string]int
}

// plan is what happens to an order.
type plan struct {
	cards   []string      // the action of each attempt that reaches the bank; the last one pays, and is repeated
	latency time.Duration // of the bank, in each direction
	sites   []int         // that get its keys in turn
}

func newSale(t *testing.T, seed uint64) *sale {
	s := &sale{T: t, site: site{bank: newBank(), cluster: ownCluster(t, 3)}, random: rand.New(rand.NewPCG(seed, 0)), counts: map[string]int{}}
	pick := func(names ...string) string { return names[s.random.IntN(len(names))] }
	for range saleOrders {
		p := plan{latency: time.Duration(s.random.IntN(100)) * time.Millisecond, sites: s.random.Perm(len(payers))}
		for len(p.cards) < 3 && s.random.IntN(4) == 0 {
			p.cards = append(p.cards, pick("decline", "decline-200", "3ds"))
		}
		p.cards = append(p.cards, pick("charge", "charge", "charge", "charge", "charge-400", "charge-429", "charge-500", "3ds"))
		s.plans = append(s.plans, p)
	}
	s.bank.listen(t, s.act, s.lookUp)
	for _, f := range payers {
		f.require(t)
		s.sites = append(s.sites, site{payer: f, bank: s.bank, cluster: s.cluster}.deploy(t, payRoutes{"pay": withProof}))
	}
	return s
}

func (s *sale) planOf(order string) plan {
	number, err := strconv.Atoi(order)
	if err != nil {
		s.Errorf("the bank was called for the order %q", order)
	}
	return s.plans[number]
}

// act books the next card of an order, whatever the handler asks for.
func (s *sale) act(w http.ResponseWriter, r *http.Request) {
	order, key := r.FormValue("ledger"), r.FormValue("key")
	p := s.planOf(order)
	if harness.Sleep(r.Context(), p.latency) != nil {
		s.count("interrupted: before the bank")
		return
	}
	var a action
	s.bank.update(order, func(l *ledger) {
		if l.status == "paid" || l.status == "pending" {
			s.Errorf("%s has run while its order was %s; earlier charges: %q", key, l.status, l.charges)
		}
		card := min(l.actions, len(p.cards)-1)
		s.count("card: " + p.cards[card])
		if a = l.apply(p.cards[card], key); a.leaves == "pending" {
			time.AfterFunc(20*p.latency, func() { s.end3DS(order, key, card == len(p.cards)-1) })
		}
	})
	if harness.Sleep(r.Context(), p.latency) != nil {
		s.count("interrupted: after the bank, order " + a.leaves)
	}
	_ = json.NewEncoder(w).Encode(a) // fails only if the service was killed
}

func (s *sale) end3DS(order, key string, passes bool) {
	l := s.bank.update(order, func(l *ledger) {
		if l.status = "failed"; passes {
			l.apply("charge", key)
		}
	})
	s.count("card: 3ds, later " + l.status)
}

// lookUp delays its response, so that the order can change after it was read.
func (s *sale) lookUp(w http.ResponseWriter, r *http.Request) {
	s.bank.lookUp(w, r) // net/http buffers the response.
	if harness.Sleep(r.Context(), s.planOf(r.PathValue("order")).latency/2) != nil {
		s.count("interrupted: during the lookup")
	}
}

// sell starts the orders in waves, with faults in the middle of each, and waits until all customers are done.
func (s *sale) sell() {
	ctx, cancel := context.WithCancel(s.Context())
	var customers sync.WaitGroup
	defer customers.Wait()
	defer cancel()
	victims := []*service{s.sites[0].shop}
	for _, i := range s.random.Perm(len(s.sites)) {
		victims = append(victims, s.sites[i].front)
	}
	var backup string
	for wave := range saleOrders / saleWave {
		first := wave * saleWave
		s.awaitFinished(first - saleOpen)
		s.Logf("%d of %d orders", s.finished.Load(), saleOrders)
		for i := range saleWave {
			customers.Go(func() { s.buy(ctx, strconv.Itoa(first+i), time.Duration(i)*10*time.Millisecond) })
		}
		s.awaitCards(first, saleWave/5+s.random.IntN(saleWave/5))
		victim := victims[wave%len(victims)]
		victim.crash()
		s.count("killed: " + victim.framework.name)
		switch wave % 15 {
		case 1, 4, 7, 13:
			s.killLeader()
		case 8:
			backup = s.backUp(s.T)
		case 11:
			s.goBackTo(backup)
		}
		victim.restart(s.T)
	}
	s.awaitFinished(saleOrders)
}

func (s *sale) killLeader() {
	ctx, cancel := context.WithTimeout(s.Context(), timeout)
	defer cancel()
	leader, err := s.cluster.WaitLeader(ctx)
	must(s.T, err)
	leader.Kill()
	s.count("killed: the leader")
	s.startNode(s.T, leader)
}

func (s *sale) goBackTo(backup string) {
	s.restore(s.T, backup)
	s.count("restored: a backup from three waves before")
	for _, r := range s.records(s.T, onced.ListRequest{}) {
		if r.State != onced.StateCompleted {
			s.revived = append(s.revived, r.ID)
		}
	}
}

// awaitCards waits until n orders of the wave that begins with first have reached the bank.
func (s *sale) awaitCards(first, n int) {
	s.await("orders of the wave have reached the bank", n, func() (reached int) {
		for i := range saleWave {
			reached += min(s.bank.read(strconv.Itoa(first+i)).actions, 1)
		}
		return reached
	})
}

func (s *sale) awaitFinished(n int) {
	s.await("orders have finished", n, func() int { return int(s.finished.Load()) })
}

// await waits until a number has reached want. It ends the test if that has failed, or if the number stops growing.
func (s *sale) await(what string, want int, number func() int) {
	for was := number(); was < want && !s.Failed(); was = number() {
		eventually(s.T, func() error {
			if number() == was {
				return fmt.Errorf("only %d of %d %s", was, want, what)
			}
			return nil
		})
	}
	if s.Failed() {
		s.FailNow()
	}
}

// buy pays an order from three tabs. One is closed after its first request. The others take a new key after each failure.
func (s *sale) buy(ctx context.Context, order string, delay time.Duration) {
	defer s.finished.Add(1)
	if harness.Sleep(ctx, delay) != nil {
		return
	}
	var keys atomic.Int64
	var tabs sync.WaitGroup
	defer tabs.Wait()
	tabs.Go(func() { s.click(ctx, order, 0) })
	for range 2 {
		tabs.Go(func() {
			for ctx.Err() == nil {
				switch got := s.follow(ctx, order, int(keys.Add(1))); got.summary() {
				case "200", "400", "402":
				case "201", alreadyDone:
					return
				default:
					if ctx.Err() == nil {
						s.Errorf("the customer of order %s is left with %s (%s)", order, got.summary(), got)
					}
					return
				}
			}
		})
	}
}

// follow repeats a key as onced advises, and after a lost connection or the shop's 429 or 500.
func (s *sale) follow(ctx context.Context, order string, key int) reply {
	for try := 1; ; try++ {
		got := s.click(ctx, order, key)
		repeats := got.fields.Retry == "same_key" || slices.Contains([]string{"no response", "429", "500"}, got.summary())
		seconds, _ := strconv.Atoi(got.header.Get("Retry-After")) // 0 without the header
		if !repeats || harness.Sleep(ctx, time.Duration(max(seconds, min(try, 3)))*time.Second) != nil {
			return got
		}
	}
}

// click sends a key of an order once, and checks that a reported payment is real.
func (s *sale) click(ctx context.Context, order string, n int) reply {
	at := s.sites[s.planOf(order).sites[n%len(s.sites)]]
	key := fmt.Sprint(order, "-", n, "-", at.payer.name)
	got := at.send(ctx, order, key, click{})
	s.count("response: " + got.summary())
	switch charges := s.bank.read(order).charges; {
	case got.isReceipt(key) && slices.Contains(charges, key):
		s.count("receipt: " + at.payer.name)
	case got.summary() == "201", got.summary() == alreadyDone && len(charges) == 0:
		s.Errorf("%s got %s, but the charges are %q", key, got, charges)
	}
	return got
}

// revisit sends a new key for each order, also for those that a restore has lost. That settles the records that were open
// during a backup: their customers had finished before the restore, and only a request causes a lookup.
func (s *sale) revisit() {
	for _, r := range s.records(s.T, onced.ListRequest{State: onced.StateUnknown}) {
		if slices.Contains(s.revived, r.ID) {
			s.count("restored: records that stayed unknown until one more key")
		} else {
			s.Errorf("the customer has finished, but the outcome of %s is unknown: %s", r.Key, r.UnknownReason)
		}
	}
	s.Log("sending one more key for each order")
	result := harness.RunLoad(s.Context(), harness.LoadOptions{Callers: 32, Count: saleOrders}, func(ctx context.Context, _, i int) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		const unusedKey = 999
		if got := s.follow(ctx, strconv.Itoa(i), unusedKey); got.summary() != alreadyDone {
			return fmt.Errorf("order %d got %s", i, got)
		}
		return nil
	})
	if result.Failed() > 0 {
		s.Errorf("%d paid orders were not refused, for example: %v", result.Failed(), result.LastError)
	}
}

func (s *sale) verify() {
	for i := range saleOrders {
		if charges := s.bank.read(strconv.Itoa(i)).charges; len(charges) == 1 {
			s.count("total: orders with exactly one charge")
		} else {
			s.Errorf("order %d has the charges %q", i, charges)
		}
	}
	for _, r := range s.records(s.T, onced.ListRequest{}) {
		if r.State != onced.StateCompleted {
			s.Errorf("the record of %s is %s", r.Key, r.State)
		} else if r.OrderStatus != "" {
			s.count("total: records that a lookup has marked as " + string(r.OrderStatus))
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, when := range []string{"before the bank", "after the bank, order paid", "during the lookup"} {
		if s.counts["interrupted: "+when] == 0 {
			testenv.Inconclusive(s.T, "no kill has interrupted a request at this point: %s", when)
		}
	}
}

func (s *sale) count(event string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts[event]++
}

func (s *sale) report() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, event := range slices.Sorted(maps.Keys(s.counts)) {
		s.Logf("counted %6d %s", s.counts[event], event)
	}
}

//go:build e2e && linux

package gateway

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

const (
	payWave = 50  // new orders for each kill of the service
	payOpen = 100 // the next wave waits while more orders are open
)

// TestOneChargePerOrder pays each order with three keys at once, through the gateways of three nodes, while the service and
// the leader are killed.
func TestOneChargePerOrder(t *testing.T) {
	t.Parallel()
	testOneChargePerOrder(t, rig.Short)
}

func testOneChargePerOrder(t *testing.T, form rig.Form) {
	testenv.NodeModules(t)
	waves := form.Pick(3, 3000/payWave)
	t.Run("once_per", func(t *testing.T) {
		s := startPayShop(t, harness.Settings{"labels": harness.Settings{"order": "path:order"}, "once_per": "order"})
		for order, n := range s.sell(waves) {
			if n != 1 {
				t.Errorf("%s was charged %d times", order, n)
			}
		}
	})
	t.Run("without a guard", func(t *testing.T) {
		double := 0
		for _, n := range startPayShop(t, harness.Settings{}).sell(waves) {
			if n > 1 {
				double++
			}
		}
		if t.Logf("%d orders were charged more than once", double); double < waves*payWave/2 {
			testenv.Inconclusive(t, "only %d of %d orders were charged twice without the guard", double, waves*payWave)
		}
	})
}

// payShop is a cluster with gateways in front of payService.
type payShop struct {
	*rig.Cluster
	service      *harness.Process
	addr, ledger string
	finished     atomic.Int64 // orders

	mu      sync.Mutex
	results map[string]rig.Reply // the last response for each key
	codes   map[string]int       // of all responses
}

func startPayShop(t *testing.T, route harness.Settings) *payShop {
	port := rig.FreePort(t)
	s := &payShop{addr: "127.0.0.1:" + port, ledger: filepath.Join(t.TempDir(), "ledger"), results: map[string]rig.Reply{}, codes: map[string]int{}}
	route["match"], route["on_unknown"], route["lookup"] = "POST /orders/{order}/pay", "lookup", "GET /charges/{key}"
	route["lease"], route["timeout"], route["lookup_after"] = "2s", "3s", "2s"
	s.Cluster = rig.StartCluster(t, func(n *harness.Node) { n.Settings["gateway"] = rig.GatewaySettings(n.Gateway, "http://"+s.addr, route) })
	s.Must(os.WriteFile(s.ledger, []byte(`{"order":`), 0o600)) // as after a kill during a write
	s.service = &harness.Process{Args: []string{"node", "-e", payService}, Env: []string{"LEDGER=" + s.ledger, "PORT=" + port}, Log: filepath.Join(s.Dir, "service.log")}
	t.Cleanup(s.service.Kill)
	s.startService()
	return s
}

func (s *payShop) startService() {
	s.Must(s.service.Start())
	rig.Eventually(s.T, func() error {
		conn, err := net.Dial("tcp", s.addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// sell sends waves of orders, and returns how often each was charged. The service is killed in each wave, and the leader in
// every fifth.
func (s *payShop) sell(waves int) map[string]int {
	ctx, cancel := context.WithCancel(s.T.Context())
	var customers sync.WaitGroup
	defer customers.Wait()
	defer cancel()
	charges, leaderKills := map[string]int{}, 0
	for wave := range waves {
		s.waitOpen(wave*payWave, payOpen)
		leader, before := s.AwaitLeader(), s.finished.Load()
		for i := range payWave {
			order := fmt.Sprint("order-", wave*payWave+i)
			charges[order] = 0
			customers.Go(func() { s.pay(ctx, order, time.Duration(i)*10*time.Millisecond) })
		}
		s.waitOpen(int(before)+payWave, payWave-1-rig.Choices.IntN(payWave/4))
		if wave%5 == 1 {
			leader.Kill()
			leaderKills++
		}
		s.service.Kill()
		s.startService()
		if !leader.Running() {
			s.StartNodes(leader)
		}
		if wave%10 == 9 {
			s.T.Logf("%d orders have started, and %d have finished", (wave+1)*payWave, s.finished.Load())
		}
	}
	s.waitOpen(waves*payWave, 0)
	declines := s.compareWithLedger(charges)
	s.T.Logf("%d orders, %d declines, %d kills of the service, %d of the leader; responses: %v", len(charges), declines, waves, leaderKills, s.codes)
	if declines != len(charges)/10 {
		s.T.Errorf("%d of %d orders were declined at first, want a tenth", declines, len(charges))
	}
	return charges
}

// waitOpen waits until at most limit of the first orders are open. It ends the test if none finishes for a long time.
func (s *payShop) waitOpen(orders, limit int) {
	for was := s.finished.Load(); orders-int(was) > limit; was = s.finished.Load() {
		rig.Eventually(s.T, func() error {
			if s.finished.Load() == was {
				return fmt.Errorf("%d orders do not finish", orders-int(was))
			}
			return nil
		})
	}
}

// pay sends an order with three keys, each to another node. The first is never repeated, as after a reload of the page, and
// the others follow the advice. They also repeat an unknown outcome after "stop", which they get if a busy machine takes long to
// restart the service.
func (s *payShop) pay(ctx context.Context, order string, delay time.Duration) {
	defer s.finished.Add(1)
	var tabs sync.WaitGroup
	defer tabs.Wait()
	first := rig.Choices.IntN(len(s.Nodes))
	for tab := range 3 {
		tabs.Go(func() {
			key := fmt.Sprint(order, "-", tab)
			for try := 0; harness.Sleep(ctx, delay+time.Duration(min(try, 10))*50*time.Millisecond) == nil; try++ {
				r := rig.Post(s.Nodes[(first+tab+try)%len(s.Nodes)].Gateway, "/orders/"+order+"/pay", key, `{"amount":1}`)
				s.note(key, r)
				if isFinal(r) || tab == 0 {
					return
				}
			}
		})
	}
}

func isFinal(r rig.Reply) bool {
	return r.Err == nil && r.Advice() != "same_key" && !strings.HasSuffix(r.Code(), "outcome_unknown")
}

func (s *payShop) note(key string, r rig.Reply) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.results[key] = r
	s.codes[strings.TrimSpace(fmt.Sprint(r.Status, " ", r.Code(), " ", r.Advice()))]++
}

// compareWithLedger counts the charges and declines. It verifies that each key ran at most once, and that its client was told
// the truth.
func (s *payShop) compareWithLedger(charges map[string]int) (declines int) {
	text, err := os.ReadFile(s.ledger)
	s.Must(err)
	statuses := map[string]int{}
	for line := range strings.Lines(string(text)) {
		var entry struct {
			Order, Key string
			Status     int
		}
		s.Must(json.Unmarshal([]byte(line), &entry))
		if statuses[entry.Key] != 0 {
			s.T.Errorf("the key %s ran twice", entry.Key)
		}
		if statuses[entry.Key] = entry.Status; entry.Status == 201 {
			charges[entry.Order]++
		} else {
			declines++
		}
	}
	for key, r := range s.results {
		wasRefused := r.Code() == "guard_already_done" && statuses[key] == 0
		if isFinal(r) && r.Status != statuses[key] && !wasRefused {
			s.T.Errorf("the client of %s got %v, but the ledger has the status %d", key, r, statuses[key])
		}
	}
	return declines
}

//go:build e2e && linux

package security

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// rotationShop is the workload of a rotationSite, and the service behind its gateways.
type rotationShop struct {
	site    *rotationSite
	service *httptest.Server
	gates   map[*harness.Node]*gate // by gateway; not modified while orders run
	retries atomic.Int64

	ordersPerStep int // how many orders awaitOrders waits for

	mu      sync.Mutex
	charges map[string]int // by path
	orders  []int          // the finished ones
}

// gate does for one gateway what a load balancer would.
type gate struct {
	sync.RWMutex // Each request holds it for reading.
	closed       bool
}

func newRotationShop(site *rotationSite) *rotationShop {
	s := &rotationShop{site: site, charges: map[string]int{}, gates: map[*harness.Node]*gate{}}
	for _, n := range site.processes() {
		s.gates[n] = &gate{}
	}
	s.service = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		s.charges[r.URL.Path]++
		s.mu.Unlock()
		w.WriteHeader(http.StatusCreated)
		io.WriteString(w, receiptFor(r.URL.Path))
	}))
	site.T.Cleanup(s.service.Close)
	return s
}

// receiptFor returns the service's response. That of a report is stored as a blob.
func receiptFor(path string) string {
	if strings.HasPrefix(path, "/reports/") {
		return strings.Repeat(path, 500)
	}
	return "paid " + path
}

func (s *rotationShop) open(n *harness.Node) { s.gates[n].set(false) }

func (s *rotationShop) close(n *harness.Node) { s.gates[n].set(true) }

func (g *gate) set(closed bool) {
	g.Lock()
	defer g.Unlock()
	g.closed = closed
}

// start runs orders in the background. The function that it returns ends them, and checks all orders once more.
func (s *rotationShop) start() (finish func()) {
	t := s.site.T
	ctx, cancel := context.WithCancel(t.Context())
	var result harness.LoadResult
	var running sync.WaitGroup
	running.Go(func() {
		result = harness.RunLoad(ctx, harness.LoadOptions{Callers: 8, Duration: time.Hour}, func(_ context.Context, _, i int) error {
			err := s.buy(i)
			if err != nil && ctx.Err() == nil {
				t.Error(err)
				cancel()
			}
			return err
		})
	})
	t.Cleanup(func() { cancel(); running.Wait() })
	return func() {
		cancel()
		running.Wait()
		again := harness.RunLoad(t.Context(), harness.LoadOptions{Callers: 8, Count: len(s.orders)}, func(_ context.Context, _, i int) error { return s.repeat(s.orders[i]) })
		for _, r := range []harness.LoadResult{result, again} {
			if r.Failed() > 0 {
				t.Errorf("%d orders failed, for example: %v", r.Failed(), r.LastError)
			}
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		for path, n := range s.charges {
			if n != 1 {
				t.Errorf("%s was charged %d times", path, n)
			}
		}
		t.Logf("%d orders, %d charges, %d retries", len(s.orders), len(s.charges), s.retries.Load())
	}
}

// awaitOrders waits until more orders have finished.
func (s *rotationShop) awaitOrders() {
	s.site.T.Helper()
	count := func() int { s.mu.Lock(); defer s.mu.Unlock(); return len(s.orders) }
	want := count() + s.ordersPerStep
	rig.Eventually(s.site.T, func() error {
		if s.site.T.Failed() {
			return harness.Permanent(fmt.Errorf("the workload has stopped"))
		}
		if got := count(); got < want {
			return fmt.Errorf("%d orders have finished, want %d", got, want)
		}
		return nil
	})
}

// pathsOf returns the operations of an order. The first has a guard.
func pathsOf(order int) []string {
	paths := []string{fmt.Sprintf("/orders/%d/pay", order), fmt.Sprint("/charges/", order)}
	if order%10 == 0 {
		paths = append(paths, fmt.Sprint("/reports/", order))
	}
	return paths
}

// buy runs a new order, and repeats an older one.
func (s *rotationShop) buy(order int) error {
	for _, path := range pathsOf(order) {
		if r := s.send(order, path, path); r.Status != http.StatusCreated || r.Body != receiptFor(path) {
			return fmt.Errorf("%s: %.400s", path, r)
		}
	}
	s.mu.Lock()
	s.orders = append(s.orders, order)
	older := s.orders[rig.Choices.IntN(len(s.orders))]
	s.mu.Unlock()
	return s.repeat(older)
}

// repeat expects a replay for each key of an order, and a refusal for a new key.
func (s *rotationShop) repeat(order int) error {
	paths := pathsOf(order)
	for _, path := range paths {
		if r := s.send(order, path, path); r.Body != receiptFor(path) || r.Header.Get("Idempotency-Replayed") != "true" {
			return fmt.Errorf("%s was not replayed: %.400s", path, r)
		}
	}
	if r := s.send(order, paths[0], fmt.Sprint("other-", rand.Int64())); r.Code() != "guard_already_done" {
		return fmt.Errorf("%s with a new key: %.400s", paths[0], r)
	}
	return nil
}

// send sends a request, and retries it at most once if the response advises that.
func (s *rotationShop) send(order int, path, key string) rig.Reply {
	r := s.sendOnce(order, path, key)
	if r.Err == nil && r.Advice() != "same_key" {
		return r
	}
	s.retries.Add(1)
	seconds, _ := strconv.Atoi(r.Header.Get("Retry-After"))
	time.Sleep(time.Duration(max(seconds, 1)) * time.Second)
	return s.sendOnce(order, path, key)
}

func (s *rotationShop) sendOnce(order int, path, key string) rig.Reply {
	for gateways := s.site.processes(); ; {
		n := gateways[rig.Choices.IntN(len(gateways))]
		g := s.gates[n]
		if !g.TryRLock() {
			continue
		}
		if g.closed {
			g.RUnlock()
			continue
		}
		defer g.RUnlock()
		return postAs(s.site.https, "https://"+n.Gateway+path, key, fmt.Sprint("customer-", order%7))
	}
}

// postAs sends a request once, with a customer's credential.
func postAs(c *http.Client, url, key, customer string) rig.Reply {
	r, err := http.NewRequest(http.MethodPost, url, strings.NewReader(`{"amount":1}`))
	if err != nil {
		return rig.Reply{Err: err}
	}
	r.GetBody = nil // prevents net/http from repeating the request
	r.Header = http.Header{"Content-Type": {"application/json"}, "Idempotency-Key": {key}, "Authorization": {"Bearer " + customer}}
	got, err := c.Do(r)
	if err != nil {
		return rig.Reply{Err: err}
	}
	defer got.Body.Close()
	text, err := io.ReadAll(got.Body)
	return rig.Reply{Err: err, Status: got.StatusCode, Header: got.Header, Body: string(text)}
}

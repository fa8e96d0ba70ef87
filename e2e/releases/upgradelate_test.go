//go:build e2e && long && linux

package releases

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/faults"
)

// This file repeats the requests of an upgrade after their retention (spec §3.21).

// cardRoute has no labels, so that release 1.3.0 does not mark the declines of its keys.
const cardRoute = `{match: "POST /cards"}`

// card is a payment on cardRoute.
type card struct {
	status, bodyBytes int
	late              string // the status or the error code of a retry after the retention
	attempts          int    // that reach the provider
}

// The table stores a body of more than 1 KiB apart from its record.
var cards = []card{
	{201, 30, "key_expired", 1},
	{201, 4000, "key_expired", 1},
	{402, 30, "402", 2},
	{402, 4000, "402", 2},
}

// cardPayment is a card that has been sent.
type cardPayment struct {
	card
	key, phase string
}

func (p cardPayment) request() request {
	return customerRequest(fmt.Sprintf("POST /cards?status=%d&bytes=%d", p.status, p.bodyBytes), p.key)
}

// cardLoad pays with cards before, during, and after an upgrade.
type cardLoad struct {
	*market
	gateway  *shop
	payments sync.Map // cardPayment by key
}

func newCardLoad(m *market, gateway *shop) *cardLoad {
	m.mux.HandleFunc("POST /cards", func(w http.ResponseWriter, r *http.Request) {
		status, _ := strconv.Atoi(r.URL.Query().Get("status")) // Only cardPayment.request sends these numbers.
		size, _ := strconv.Atoi(r.URL.Query().Get("bytes"))
		body := m.record(r.Header.Get("Idempotency-Key"))
		for len(body) < size {
			body += rand.Text() // Compression must not make it small.
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	})
	return &cardLoad{market: m, gateway: gateway}
}

func (c *cardLoad) begin(n int) {
	p := cardPayment{card: cards[n%len(cards)], key: fmt.Sprint("card-", n)}
	if got, err := c.send(c.gateway, p.request()); err != nil || got.Status != p.status {
		c.Errorf("%s got %s, want %d (error: %v)", p.key, got, p.status, err)
	}
	p.phase = c.phase.Load().(string)
	c.payments.Store(p.key, p)
}

// finish verifies that all records are still live.
func (c *cardLoad) finish() {
	for _, value := range c.payments.Range {
		p := value.(cardPayment)
		if got, err := c.send(c.gateway, p.request()); err != nil || got.Status != p.status || !got.replayed() {
			c.Fatalf("%s is not replayed: %s (error: %v)", p.key, got, err)
		}
	}
}

// retryLate verifies that a success is refused at the gateway with this address, and that a decline runs again.
func (c *cardLoad) retryLate(addr string) {
	completedByRelease := map[card]bool{}
	for _, value := range c.payments.Range {
		p := value.(cardPayment)
		c.wantLate(addr, p.key, p.request(), p.late)
		if got := c.recorded(p.key); len(got) != p.attempts {
			c.Fatalf("the provider got %d attempts for %s, want %d", len(got), p.key, p.attempts)
		}
		if p.phase == "before" {
			completedByRelease[p.card] = true
		}
		c.count(fmt.Sprintf("late retries of a %d with %d bytes from %s the upgrade that got %s", p.status, p.bodyBytes, p.phase, p.late))
	}
	if len(completedByRelease) != len(cards) {
		c.Errorf("%s has completed only the cards %v", c.release, completedByRelease)
	}
}

// wantLate sends a request once, and checks its status or its error code.
func (m *market) wantLate(addr, key string, r request, want string) {
	got, err := r.send(addr)
	if err != nil || cmp.Or(got.code(), strconv.Itoa(got.Status)) != want {
		m.Errorf("after its retention, %s got %s, want %s (error: %v)", key, got, want, err)
	}
}

// retryAllLate repeats every order after its retention, at each instance of its shop.
func (m *market) retryAllLate() {
	options := harness.LoadOptions{Callers: customers, Count: int(m.begun.Load())}
	harness.RunLoad(m.Context(), options, func(_ context.Context, _, i int) error {
		if m.Failed() {
			return nil
		}
		order := int64(i + 1)
		s, key, r := m.payment(order)
		for _, addr := range s.addrs {
			m.wantLate(addr, key, r, "key_expired")
			if s.name == "gateway" {
				m.wantLate(addr, "a new key for "+key, r.with("Idempotency-Key: late-"+key), "guard_already_done")
			}
		}
		if charges := m.recorded(key); len(charges) != 1 {
			m.Errorf("after its retention, %s has the charges %v", key, charges)
		}
		phase, _ := m.phases.Load(order)
		m.count(fmt.Sprintf("orders from %s the upgrade that were refused after their retention", phase))
		return nil
	})
}

// passTime stops all nodes, and starts them with clocks that are ahead. The cluster takes that for an outage of this length.
func (m *market) passTime(cluster *harness.Cluster, d time.Duration) {
	dir := m.TempDir()
	binary, clock := filepath.Join(dir, "onced"), faults.Files(filepath.Join(dir, "control"))
	must(m.T, faults.Build(m.Context(), nil, "-buildvcs=false", "-o", binary, faults.Command))
	must(m.T, clock.SetClock(d, 0))
	must(m.T, cluster.Stop())
	for _, n := range cluster.Nodes {
		n.Env = append(n.Env, clock.Env()...)
	}
	startWith(m.T, cluster, binary, cluster.Nodes...)
}

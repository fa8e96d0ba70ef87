//go:build e2e && linux

package checkout

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
)

// providerLink is the network between a service of examples/checkout and its provider. It delays each POST. If the caller
// is gone by then, a charge is either lost, or arrives at the worst time that the timeout allows: right after a lookup
// has not found it.
type providerLink struct {
	*httptest.Server
	t        *testing.T
	provider string // URL
	settings shopSettings
	points   *pointWatcher

	mu      sync.Mutex
	refused map[string]bool   // the orders whose receipts fail
	flaky   map[string]string // by order, the added step whose next call fails
	random  *rand.Rand
	delayed map[string]*delayedCharge // by key
	seen    evidence
}

// delayedCharge is a charge that the provider has not recorded yet.
type delayedCharge struct {
	held    context.Context // ends when the charge must be delivered
	deliver context.CancelFunc
	done    chan struct{}
}

func newProviderLink(t *testing.T, provider string, settings shopSettings, points *pointWatcher) *providerLink {
	l := &providerLink{
		t: t, provider: provider, settings: settings, points: points, random: rand.New(rand.NewPCG(settings.seed, 1)),
		refused: map[string]bool{}, flaky: map[string]string{}, delayed: map[string]*delayedCharge{}, seen: evidence{},
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /", l.post)
	mux.HandleFunc("GET /charges", l.lookup)
	l.Server = httptest.NewServer(mux)
	t.Cleanup(l.Close)
	return l
}

func (l *providerLink) post(w http.ResponseWriter, r *http.Request) {
	var fields struct{ Key, Order, Step string }
	body, err := io.ReadAll(r.Body)
	if err != nil || json.Unmarshal(body, &fields) != nil {
		http.Error(w, "the body is incomplete", http.StatusBadRequest)
		return
	}
	charge := &delayedCharge{done: make(chan struct{})}
	charge.held, charge.deliver = context.WithTimeout(l.t.Context(), l.settings.timeout-time.Second/2)
	defer charge.deliver()
	defer close(charge.done)

	l.mu.Lock()
	l.delayed[fields.Key] = charge
	refused := l.refused[fields.Order] && r.URL.Path == "/receipts"
	if fields.Step != "" && l.flaky[fields.Order] == fields.Step {
		refused = true
		delete(l.flaky, fields.Order)
	}
	delay, lose := time.Duration(l.random.IntN(120))*time.Millisecond, l.random.IntN(2) == 0
	l.mu.Unlock()

	if refused {
		http.Error(w, "the address is invalid", http.StatusInternalServerError)
		return
	}
	if l.settings.fast {
		delay = 0
	}
	l.points.reach(r.Context(), l.points.inStep("during", onced.Key(fields.Key)))
	if gone := harness.Sleep(r.Context(), delay) != nil; gone && r.URL.Path == "/charges" {
		if lose {
			return
		}
		<-charge.held.Done()
		l.note(lateCharge)
	}
	l.forward(w, r, body)
}

func (l *providerLink) lookup(w http.ResponseWriter, r *http.Request) {
	l.mu.Lock()
	charge := l.delayed[r.URL.Query().Get("key")]
	l.mu.Unlock()
	switch {
	case charge == nil:
	case charge.held.Err() != nil: // The timeout must be true, even if the machine is too busy to deliver the charge in time.
		<-charge.done
	default:
		l.note(earlyLookup)
		defer charge.deliver()
	}
	l.forward(w, r, nil)
}

// forward sends a request to the provider, even if its caller is gone.
func (l *providerLink) forward(w http.ResponseWriter, r *http.Request, body []byte) {
	request, err := http.NewRequest(r.Method, l.provider+r.URL.RequestURI(), bytes.NewReader(body))
	if err != nil {
		panic(err) // The server has parsed the method and the URL.
	}
	request.Header.Set("Content-Type", "application/json")
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer response.Body.Close()
	w.WriteHeader(response.StatusCode)
	_, _ = io.Copy(w, response.Body) // It fails if the caller is gone.
}

// drain waits until no call is delayed.
func (l *providerLink) drain() {
	l.mu.Lock()
	charges := maps.Clone(l.delayed)
	l.mu.Unlock()
	for _, charge := range charges {
		<-charge.done
	}
}

func (l *providerLink) note(event string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.seen[event]++
}

// evidence returns a copy of what the link has seen.
func (l *providerLink) evidence() evidence {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.seen)
}

// failOnce makes the first call of an added step fail for an order.
func (l *providerLink) failOnce(order *checkoutOrder, step string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flaky[order.ID] = step
}

// refuseReceipts makes every receipt for these orders fail.
func (l *providerLink) refuseReceipts(orders []*checkoutOrder) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, order := range orders {
		l.refused[order.ID] = true
	}
}

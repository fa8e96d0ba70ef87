//go:build e2e

package compose

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
)

var members = []string{"n1", "n2", "n3"}

// defaultPorts has the variables that move the published ports, and the addresses that users get
// without them.
var defaultPorts = map[string]string{
	"N1_GATEWAY": "127.0.0.1:8081", "N2_GATEWAY": "127.0.0.1:8082", "N3_GATEWAY": "127.0.0.1:8083",
	"N1_API": "127.0.0.1:8491", "N2_API": "127.0.0.1:8492", "N3_API": "127.0.0.1:8493",
	"PROVIDER": "127.0.0.1:3000",
}

// useFreePorts moves all published ports to free ones.
func useFreePorts(t *testing.T) {
	for name := range defaultPorts {
		t.Setenv(name, freeAddr(t))
	}
}

// payments sends charges from several clients until it is stopped.
type payments struct {
	prefix   string
	clients  sync.WaitGroup
	done     chan struct{}
	keys     atomic.Int64 // keys used so far
	finished atomic.Int64

	mu      sync.Mutex
	charged []string         // keys whose client received a charge
	unknown map[string]error // by key
}

func startPayments(prefix string) *payments {
	p := &payments{prefix: prefix, done: make(chan struct{}), unknown: map[string]error{}}
	for range 4 {
		p.clients.Go(func() {
			for {
				select {
				case <-p.done:
					return
				default:
				}
				key := fmt.Sprint(p.prefix, "-", p.keys.Add(1))
				_, err := charge(key)
				p.mu.Lock()
				if err == nil {
					p.charged = append(p.charged, key)
				} else {
					p.unknown[key] = err
				}
				p.mu.Unlock()
				p.finished.Add(1)
			}
		})
	}
	return p
}

// wait waits until n more payments have finished.
func (p *payments) wait(t *testing.T, n int64) {
	t.Helper()
	want := p.finished.Load() + n
	eventually(t, fmt.Sprint(n, " payments"), func() bool { return p.finished.Load() >= want })
}

func (p *payments) stop(t *testing.T) {
	t.Helper()
	close(p.done)
	p.clients.Wait()
	t.Logf("%s: %d payments, %d with an unknown outcome", p.prefix, p.finished.Load(), len(p.unknown))
}

// replay repeats every successful payment.
func (p *payments) replay(t *testing.T) {
	t.Helper()
	for _, key := range p.charged {
		if replayed, err := charge(key); err != nil || !replayed {
			t.Errorf("repeating %s: replayed %t, error %v", key, replayed, err)
		}
	}
}

// charge sends one payment to the gateways in turn until one returns the charge. As the problem
// outcome_unknown advises, it retries with the same key, and gives up if the outcome stays unknown.
func charge(key string) (replayed bool, err error) {
	const giveUpAfter = 15 * time.Second // longer than a lease, and than a gateway takes to record a response
	var unknownSince time.Time
	for i, start := 0, time.Now(); time.Since(start) < time.Minute; i++ {
		gateway := os.Getenv(strings.ToUpper(members[i%len(members)]) + "_GATEWAY")
		if response, err := post(gateway, key); err == nil {
			body, err := io.ReadAll(response.Body)
			response.Body.Close()
			if err == nil && response.StatusCode == http.StatusCreated {
				return response.Header.Get("Idempotency-Replayed") == "true", nil
			}
			if strings.Contains(string(body), `"outcome_unknown"`) {
				if unknownSince.IsZero() {
					unknownSince = time.Now()
				}
				if time.Since(unknownSince) > giveUpAfter {
					return false, fmt.Errorf("%s, unknown since %s: %s", key, unknownSince.Format(time.TimeOnly), body)
				}
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
	return false, fmt.Errorf("%s: no final response within a minute", key)
}

// post sends one attempt of a payment to a gateway.
func post(gateway, key string) (*http.Response, error) {
	request, err := http.NewRequest(http.MethodPost, "http://"+gateway+"/charge", strings.NewReader(`{"amount":1}`))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Idempotency-Key", key)
	request.Header.Set("X-Account", "acme")
	request.Header.Set("Content-Type", "application/json")
	return (&http.Client{Timeout: 40 * time.Second}).Do(request)
}

// ledger contains the payment service's counters.
type ledger struct{ Charges, Keys int }

func charges(t *testing.T) (l ledger) {
	t.Helper()
	if err := getJSON("http://"+os.Getenv("PROVIDER")+"/charges", &l); err != nil {
		t.Fatal(err)
	}
	return l
}

func currentLeader(t *testing.T) string {
	t.Helper()
	var status struct{ Leader string }
	eventually(t, "a leader", func() bool {
		return getJSON("http://"+os.Getenv("N1_API")+"/v1/cluster", &status) == nil && status.Leader != ""
	})
	return status.Leader
}

func getJSON(url string, v any) error {
	response, err := http.Get(url)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	return json.NewDecoder(response.Body).Decode(v)
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !ok(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func freeAddr(t *testing.T) string {
	t.Helper()
	addr, err := harness.FreeAddr()
	if err != nil {
		t.Fatal(err)
	}
	return addr
}

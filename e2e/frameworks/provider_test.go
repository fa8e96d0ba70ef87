//go:build e2e && linux

package frameworks

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"
)

// stage is a point at which a test can hold an operation.
type stage string

const (
	reserving stage = "reserve"  // The middleware reserves the key.
	charging  stage = "charge"   // The handler has called the provider.
	stepping  stage = "step"     // The handler has written a part of its response, or a background task runs.
	storing   stage = "complete" // The middleware stores the outcome.
)

// provider is a payment provider that accepts every charge and counts them. It also forwards the calls of a service to
// a node, so that a test can hold an operation at every stage.
type provider struct {
	*httptest.Server
	node string

	mu      sync.Mutex
	charges map[string][]string // the IDs for each key
	holds   map[call]*hold
}

type call struct {
	stage stage
	key   string
}

// hold delays a call.
type hold struct {
	reached  chan struct{} // closed when the call arrives
	released chan struct{}
	release  func() // lets the call continue; can be repeated
}

func newProvider(t *testing.T, node string) *provider {
	p := &provider{node: node, charges: map[string][]string{}, holds: map[call]*hold{}}
	target, err := url.Parse(node)
	must(t, err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ErrorLog = log.New(io.Discard, "", 0) // Killed services abandon their calls.
	mux := http.NewServeMux()
	mux.Handle("/", proxy)
	mux.HandleFunc("POST /v1/keys/{key}/{call}", func(w http.ResponseWriter, r *http.Request) {
		p.pass(call{stage(r.PathValue("call")), r.PathValue("key")})
		proxy.ServeHTTP(w, r)
	})
	mux.HandleFunc("POST /v1/batch", func(w http.ResponseWriter, r *http.Request) {
		for _, c := range callsInBatch(r) {
			p.pass(c)
		}
		proxy.ServeHTTP(w, r)
	})
	mux.HandleFunc("POST /charge", func(w http.ResponseWriter, r *http.Request) {
		key, id := r.URL.Query().Get("key"), "ch_"+rand.Text()
		p.mu.Lock()
		p.charges[key] = append(p.charges[key], id)
		p.mu.Unlock()
		p.pass(call{charging, key})
		_, _ = io.WriteString(w, id) // fails only if the service was killed
	})
	mux.HandleFunc("GET /charge", func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, strings.Join(p.chargesOf(r.URL.Query().Get("key")), " "))
	})
	mux.HandleFunc("POST /step", func(_ http.ResponseWriter, r *http.Request) {
		p.pass(call{stepping, r.URL.Query().Get("key")})
	})
	p.Server = httptest.NewServer(mux)
	t.Cleanup(p.Close)
	return p
}

// callsInBatch returns the calls in r if it is a batch. The body can be read again afterward.
func callsInBatch(r *http.Request) (calls []call) {
	if r.URL.Path != "/v1/batch" {
		return nil
	}
	body, _ := io.ReadAll(r.Body) // The node refuses an incomplete or invalid batch.
	r.Body = io.NopCloser(bytes.NewReader(body))
	var batch struct{ Operations []struct{ Op, Key string } }
	_ = json.Unmarshal(body, &batch)
	for _, o := range batch.Operations {
		calls = append(calls, call{stage(o.Op), o.Key})
	}
	return calls
}

// hold delays the next call of a key at a stage until the hold is released, or the test ends.
func (p *provider) hold(t *testing.T, s stage, key string) *hold {
	h := &hold{reached: make(chan struct{}), released: make(chan struct{})}
	h.release = sync.OnceFunc(func() { close(h.released) })
	t.Cleanup(h.release)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.holds[call{s, key}] = h
	return h
}

// pass waits if a test holds the call.
func (p *provider) pass(c call) {
	p.mu.Lock()
	h := p.holds[c]
	delete(p.holds, c)
	p.mu.Unlock()
	if h != nil {
		close(h.reached)
		<-h.released
	}
}

// chargesOf returns the IDs of the charges with a key.
func (p *provider) chargesOf(key string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.charges[key]
}

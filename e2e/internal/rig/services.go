//go:build e2e

package rig

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
)

// Upstream is a service that charges for each POST request, and counts the requests for each path.
// The first request for a path that begins with /slow gets no response.
type Upstream struct {
	*httptest.Server
	Slow chan string // receives the paths of slow requests

	mu       sync.Mutex
	Requests map[string][]http.Header
}

// NewUpstream starts an Upstream until the test ends.
func NewUpstream(t *testing.T) *Upstream {
	u := &Upstream{Slow: make(chan string, 10), Requests: map[string][]http.Header{}}
	u.Server = httptest.NewServer(u)
	t.Cleanup(u.Close)
	return u
}

func (u *Upstream) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body) // lets the server notice that the gateway disconnects
	if r.Method == http.MethodGet {
		u.lookUp(w, r.URL.Path, r.Header.Get(onced.KeyHeader))
		return
	}
	path := r.URL.Path
	u.mu.Lock()
	u.Requests[path] = append(u.Requests[path], r.Header)
	n := len(u.Requests[path])
	u.mu.Unlock()
	if path == "/bad/gateway" {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	if n == 1 && strings.HasPrefix(path, "/slow") {
		u.Slow <- path
		<-r.Context().Done()
		return
	}
	time.Sleep(10 * time.Millisecond)
	w.WriteHeader(http.StatusCreated)
	fmt.Fprintf(w, "charge %d for %s", n, path)
}

// lookUp tells a gateway whether a charge happened. Charges for /slow/lost never did, and lookups
// for paths that begin with /slow/unclear fail.
func (u *Upstream) lookUp(w http.ResponseWriter, path, key string) {
	if strings.HasPrefix(path, "/slow/unclear") {
		w.WriteHeader(http.StatusInternalServerError)
		return
	}
	hasKey := func(h http.Header) bool { return h.Get(onced.KeyHeader) == key }
	if !slices.ContainsFunc(u.Of(path), hasKey) || path == "/slow/lost" && u.Count(path) == 1 {
		w.Header().Set("Onced-Outcome", "not-executed")
		w.WriteHeader(http.StatusNotFound)
		return
	}
	w.Header().Set("Onced-Original-Status", "201")
	io.WriteString(w, "looked up")
}

// Count returns the number of charges for a path.
func (u *Upstream) Count(path string) int { return len(u.Of(path)) }

// Of returns the headers of the charges for a path.
func (u *Upstream) Of(path string) []http.Header {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.Requests[path]
}

// CountingUpstream counts its charges and returns the number of each.
func CountingUpstream(t *testing.T) (url string, charges *atomic.Int64) {
	charges = new(atomic.Int64)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusCreated)
		fmt.Fprintf(w, "charge %d", charges.Add(1))
	}))
	t.Cleanup(s.Close)
	return s.URL, charges
}

// HeldService counts its requests. It responds after Release is closed.
type HeldService struct {
	*httptest.Server
	Hits    atomic.Int64
	Arrived chan struct{}
	Release chan struct{}
}

// NewHeldService starts a HeldService until the test ends.
func NewHeldService(t *testing.T) *HeldService {
	u := &HeldService{Arrived: make(chan struct{}, 100), Release: make(chan struct{})}
	u.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/health" { // HAProxy's checks would fill the channel.
			return
		}
		u.Hits.Add(1)
		u.Arrived <- struct{}{}
		<-u.Release
		w.WriteHeader(http.StatusCreated)
		io.WriteString(w, "charged")
	}))
	t.Cleanup(u.Close)
	return u
}

// UntouchedService returns a file and a URL whose requests are counted.
func UntouchedService(t *testing.T, route string) (file, url string, requests *atomic.Int64) {
	requests = new(atomic.Int64)
	count := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) })
	service, gateway := httptest.NewServer(count), httptest.NewServer(count)
	t.Cleanup(service.Close)
	t.Cleanup(gateway.Close)
	return WriteFile(t, "gateway: {upstream: "+service.URL+", account: 'header:X-Account', routes: [{match: POST /charge, "+route+"}]}"), gateway.URL + "/charge", requests
}

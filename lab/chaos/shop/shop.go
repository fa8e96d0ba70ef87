// Package shop is the service behind the campaign's routes with guards and pays. It carries out every payment and refund that
// it receives, unless the card is declined, and keeps a ledger.
package shop

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/onced/onced"
)

const (
	// workTime is how long an operation takes. It is long enough for the other keys of an order to arrive.
	workTime = 40 * time.Millisecond
	// lostTime replaces it if the response is lost, so that the gateway's first lookup cannot settle the outcome.
	lostTime = 2 * time.Second
	// hiddenTime is how long the lookup of an order does not show a running payment, as if it were on its way to the provider.
	hiddenTime = lostTime / 2
)

// Request is the body of a payment or a refund.
type Request struct {
	Declined bool `json:"declined"` // the card is declined with status 402
	Lost     bool `json:"lost"`     // the connection breaks at once, and the operation continues
}

// Entry is an operation in the ledger.
type Entry struct {
	Order    string
	Key      string
	Account  string
	Receipt  int  // its position in the ledger, from 1
	Refund   bool // otherwise, it is a payment
	Declined bool
	Beside   string // the key of another operation of the same kind and order that was running when it began, or ""

	began time.Time
}

// Shop is the service. It passes all other requests on to the payment provider, because a gateway has one upstream.
type Shop struct {
	handler *http.ServeMux
	server  *http.Server
	addr    string

	mu      sync.Mutex
	ended   *sync.Cond // signals that an operation has ended
	entries []*Entry
	byKey   map[string]*Entry   // the latest one
	byOrder map[string][]*Entry // without refunds
	running []*Entry
}

// New starts a shop that listens on addr. provider is a base URL. Close stops it.
func New(addr, provider string) (*Shop, error) {
	target, err := url.Parse(provider)
	if err != nil {
		return nil, fmt.Errorf("starting the shop: %w", err)
	}
	s := &Shop{addr: addr, byKey: map[string]*Entry{}, byOrder: map[string][]*Entry{}}
	s.ended = sync.NewCond(&s.mu)
	mux := http.NewServeMux()
	mux.HandleFunc("POST /orders/{order}/{action}", s.serveOperation)
	mux.HandleFunc("GET /operations/{key}", s.serveLookup)
	mux.HandleFunc("GET /orders/{order}/payment", s.serveOrder)
	mux.Handle("/", &httputil.ReverseProxy{
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(target) },
		Transport:    &http.Transport{DisableKeepAlives: true},
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }, // A gateway would store a 502.
	})
	s.handler = mux
	return s, s.Start()
}

// Handle adds a route.
func (s *Shop) Handle(pattern string, h http.Handler) { s.handler.Handle(pattern, h) }

// Start starts the shop again after Close, with the same address and ledger.
func (s *Shop) Start() error {
	listener, err := net.Listen("tcp", s.addr)
	if err != nil {
		return fmt.Errorf("starting the shop: %w", err)
	}
	s.addr = listener.Addr().String()
	s.server = &http.Server{Handler: s.handler, ReadHeaderTimeout: 10 * time.Second}
	go s.server.Serve(listener)
	return nil
}

// URL returns the shop's base URL.
func (s *Shop) URL() string { return "http://" + s.addr }

// Close closes the listener and all connections. Running operations continue, as they would at a provider.
func (s *Shop) Close() { s.server.Close() }

// Ledger waits until no operation is running, and returns all of them in the order in which they began.
func (s *Shop) Ledger() (entries []Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.running) > 0 {
		s.ended.Wait()
	}
	for _, e := range s.entries {
		entries = append(entries, *e)
	}
	return entries
}

func (s *Shop) serveOperation(w http.ResponseWriter, r *http.Request) {
	var request Request
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
		panic(http.ErrAbortHandler) // The gateway has died.
	}
	e := &Entry{Order: r.PathValue("order"), Key: r.Header.Get("Idempotency-Key"), Refund: r.PathValue("action") == "refunds", Declined: request.Declined}
	e.Account = r.Header.Get("X-Account")
	s.begin(e)
	if request.Lost {
		go s.work(e, lostTime)
		panic(http.ErrAbortHandler)
	}
	s.work(e, workTime)
	w.WriteHeader(e.status())
	fmt.Fprintf(w, `{"receipt":%d}`, e.Receipt)
}

func (e *Entry) status() int {
	if e.Declined {
		return http.StatusPaymentRequired
	}
	return http.StatusCreated
}

func (s *Shop) begin(e *Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, other := range s.running {
		if other.Order == e.Order && other.Refund == e.Refund {
			e.Beside = other.Key
		}
	}
	s.entries, s.running, s.byKey[e.Key] = append(s.entries, e), append(s.running, e), e
	e.Receipt = len(s.entries)
	if e.began = time.Now(); !e.Refund {
		s.byOrder[e.Order] = append(s.byOrder[e.Order], e)
	}
}

func (s *Shop) work(e *Entry, d time.Duration) {
	time.Sleep(d)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = slices.DeleteFunc(s.running, func(other *Entry) bool { return other == e })
	s.ended.Broadcast()
}

// serveLookup tells a gateway how an operation ended (docs/lookups.md).
func (s *Shop) serveLookup(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch e := s.byKey[r.PathValue("key")]; {
	case e == nil:
		w.Header().Set("Onced-Outcome", "not-executed")
		w.WriteHeader(http.StatusNotFound)
	case slices.Contains(s.running, e):
		w.WriteHeader(http.StatusConflict)
	default:
		w.Header().Set("Onced-Original-Status", strconv.Itoa(e.status()))
	}
}

// serveOrder tells a gateway whether an order is paid (docs/payments.md).
func (s *Shop) serveOrder(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprintf(w, `{"status":%q}`, s.orderStatus(r.PathValue("order")))
}

func (s *Shop) orderStatus(order string) onced.OrderStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	status := onced.OrderUnpaid
	for _, e := range s.byOrder[order] {
		switch isRunning := slices.Contains(s.running, e); {
		case isRunning && time.Since(e.began) < hiddenTime:
		case isRunning:
			return onced.OrderPending
		case !e.Declined:
			return onced.OrderPaid
		default:
			status = onced.OrderFailed
		}
	}
	return status
}

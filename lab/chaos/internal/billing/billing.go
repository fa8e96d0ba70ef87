// Package billing is the part of the campaign's service that fails, hangs, and falls behind. It charges a bill as often as
// it is asked to. Whatever its fault, it follows the rules for a safe lookup (docs/lookups.md).
package billing

import (
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/onced/onced"
)

// The routes differ in what settles an unknown outcome. Each is POST /bills/{bill}/ROUTE, with the bill as its key.
const (
	Hold   = "hold"   // a late response, or an operator
	Lookup = "lookup" // a lookup of the key
	Pays   = "pays"   // a lookup of the order
)

// Routes lists all routes.
var Routes = []string{Hold, Lookup, Pays}

// The settings of the routes.
const (
	Timeout     = time.Second
	LookupAfter = 3 * time.Second
)

const (
	// hiddenTime is how long lookups do not show a running attempt. The rest of LookupAfter allows for a busy machine.
	hiddenTime = LookupAfter / 2
	// overloadedTime is how long the only worker of an overloaded service takes for a bill.
	overloadedTime = 50 * time.Millisecond
	// queueLength lets a request wait for longer than a gateway does.
	queueLength = 100
)

// Fault is a way in which the service fails. The empty Fault means that it works.
type Fault string

// The faults of the service.
const (
	ErrorBefore Fault = "error-before" // 502 without a charge, also for lookups
	ErrorAfter  Fault = "error-after"  // 500 after the charge
	Late        Fault = "late"         // a response between Timeout and the end of LookupAfter, sometimes a 500
	Hang        Fault = "hang"         // no response, with or without a charge
	Overload    Fault = "overload"     // a queue, which also charges for clients that have left, and 503 if it is full
)

// FaultHeader names a Fault for one request. The fault of the whole service takes precedence.
const FaultHeader = "X-Fault"

// Bill is what the service knows about a bill.
type Bill struct {
	Charges int
	Fault   Fault  // that its first attempt has met
	Receipt string // the body of the response to its payment, which differs between services

	attempts int
	running  int
	began    time.Time // when running last became positive
}

// Service handles the requests below /bills/.
type Service struct {
	*http.ServeMux
	name   string
	queue  chan struct{}
	worker chan struct{}

	mu     sync.Mutex
	random *rand.Rand
	fault  Fault
	bills  map[string]Bill
}

// New returns a service that works. Its name appears in its receipts.
func New(name string, seed uint64) *Service {
	s := &Service{
		ServeMux: http.NewServeMux(),
		name:     name,
		queue:    make(chan struct{}, queueLength),
		worker:   make(chan struct{}, 1),
		random:   rand.New(rand.NewPCG(seed, 0)),
		bills:    map[string]Bill{},
	}
	s.HandleFunc("POST /bills/{bill}/{route}", s.servePayment)
	s.HandleFunc("GET /bills/{bill}", s.serveLookup)
	s.HandleFunc("GET /bills/{bill}/payment", s.serveOrder)
	return s
}

// SetFault sets the fault for all requests that arrive from now on.
func (s *Service) SetFault(f Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fault = f
}

// Fault returns the current fault.
func (s *Service) Fault() Fault {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fault
}

// Bill returns a bill, which has only its receipt if no attempt has arrived.
func (s *Service) Bill(name string) Bill {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.bills[name]
	b.Receipt = "paid " + name + " at " + s.name
	return b
}

// Running reports whether an attempt can still charge the bill.
func (b Bill) Running() bool { return b.running > 0 }

// update calls change with the mutex held.
func (s *Service) update(name string, change func(*Bill)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.bills[name]
	change(&b)
	s.bills[name] = b
}

// begin records an attempt, and returns its fault and its random numbers.
func (s *Service) begin(name string, requested Fault) (fault Fault, random *rand.Rand) {
	s.update(name, func(b *Bill) {
		fault = cmp.Or(s.fault, requested)
		random = rand.New(rand.NewPCG(s.random.Uint64(), 0))
		if b.attempts == 0 {
			b.Fault = fault
		}
		if b.running == 0 {
			b.began = time.Now()
		}
		b.attempts++
		b.running++
	})
	return fault, random
}

func (s *Service) servePayment(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body) // Otherwise, the server does not notice the end of the connection.
	name := r.PathValue("bill")
	status, charges := s.work(s.begin(name, Fault(r.Header.Get(FaultHeader))))
	s.update(name, func(b *Bill) {
		b.running--
		if charges {
			b.Charges++
		}
	})
	switch status {
	case 0:
		<-r.Context().Done()
		panic(http.ErrAbortHandler)
	case http.StatusCreated:
		w.WriteHeader(status)
		io.WriteString(w, s.Bill(name).Receipt)
	default:
		w.WriteHeader(status)
	}
}

// work takes as long as the fault requires. The status is 0 if there is no response.
func (s *Service) work(fault Fault, random *rand.Rand) (status int, charges bool) {
	switch fault {
	case ErrorBefore:
		return http.StatusBadGateway, false
	case ErrorAfter:
		return http.StatusInternalServerError, true
	case Late:
		time.Sleep(Timeout + time.Duration(random.Int64N(int64(LookupAfter))))
		if random.IntN(5) == 0 {
			return http.StatusInternalServerError, random.IntN(2) == 0
		}
	case Hang:
		time.Sleep(time.Duration(random.Int64N(int64(Timeout + LookupAfter))))
		return 0, random.IntN(2) == 0
	case Overload:
		select {
		case s.queue <- struct{}{}:
		default:
			return http.StatusServiceUnavailable, false
		}
		s.worker <- struct{}{}
		time.Sleep(overloadedTime)
		<-s.worker
		<-s.queue
	}
	return http.StatusCreated, true
}

// status returns what lookups say about a bill, or "" if they fail.
func (s *Service) status(name string) onced.OrderStatus {
	switch b := s.Bill(name); {
	case s.Fault() == ErrorBefore:
		return ""
	case b.Charges > 0:
		return onced.OrderPaid
	case b.Running() && time.Since(b.began) > hiddenTime:
		return onced.OrderPending
	}
	return onced.OrderUnpaid
}

func (s *Service) serveLookup(w http.ResponseWriter, r *http.Request) {
	switch name := r.PathValue("bill"); s.status(name) {
	case onced.OrderPaid:
		w.Header().Set("Onced-Original-Status", "201")
		io.WriteString(w, s.Bill(name).Receipt)
	case onced.OrderUnpaid:
		w.Header().Set(onced.OutcomeHeader, "not-executed")
		w.WriteHeader(http.StatusNotFound)
	case onced.OrderPending:
		w.WriteHeader(http.StatusConflict)
	default:
		w.WriteHeader(http.StatusBadGateway)
	}
}

func (s *Service) serveOrder(w http.ResponseWriter, r *http.Request) {
	status := s.status(r.PathValue("bill"))
	if status == "" {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprintf(w, `{"status":%q}`, status)
}

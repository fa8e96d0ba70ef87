// Package history records what the clients of a round sent and what they received. The checks
// search it for violations. If they find one, the campaign writes the history to a file.
//
// Times are nanoseconds since the start of the campaign, on one monotonic clock.
package history

import (
	"encoding/json"
	"os"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/onced/onced/lab/linear"
)

// Reservation is a reservation that a client received.
type Reservation struct {
	Key      string
	Owner    string
	Token    uint64
	Retry    bool // on_lapse is retry instead of hold
	Executed bool // the client ran the operation
	Begin    int64
	End      int64
}

// Completion is a complete call.
type Completion struct {
	Key          string
	Token        uint64
	Body         string
	Acknowledged bool
	At           int64
}

// Rejection is an error that the holder of a reservation received.
type Rejection struct {
	Key   string
	Token uint64
	Verb  string
	Code  string
	Retry bool // on_lapse is retry instead of hold
	At    int64
}

// Record is a key's record as a node returned it.
type Record struct {
	Key   string
	Node  string
	State string // "absent" if there is no record
	Token uint64 // 0 in a replay
	Owner string
	Body  string
	At    int64
}

// FailedReserve is a reserve without an owner that failed with 503. It must not leave a
// reservation.
type FailedReserve struct {
	Key    string
	Node   string // that returned the error
	Starts int    // how often the node had been started
	At     int64
}

// SettledKey is a key whose only client has finished: its complete or cancel succeeded.
type SettledKey struct {
	Key   string
	Owner string
	At    int64
}

// Lease is a reservation that its holder did not renew. Its state was read before the lease could
// end.
type Lease struct {
	Key    string
	Length time.Duration
	Sent   int64 // when the client sent the reserve
	State  string
	At     int64 // when the client received the state
}

// Charge is the final response to a client's order at a gateway.
type Charge struct {
	Key      string
	Body     string // of a successful response
	Code     string // problem code, or "" if the order succeeded
	Replayed bool
	At       int64
}

// Payment is the final response to one of the keys for an order with a guard or pays.
type Payment struct {
	Order  string
	Key    string
	Refund bool
	Pays   bool   // the route has pays instead of a guard
	Status int    // of the shop's response, or 0
	Code   string // problem code, or "" if the shop has responded
	Last   bool   // it was sent after the faults, when all other keys were settled
	At     int64

	Keyless bool // the client did not send Key
	Account string
	Receipt int   // in the shop's response, or 0
	Sent    int64 // when the request that got the final response began
}

// Fault is a fault, or two at the same time, from the injection until the cluster was healthy
// again.
type Fault struct {
	Names []string
	Text  string
	Begin int64
	End   int64
}

// History is the history of a round. Clients add to it concurrently with Add. Once they have
// finished, the fields can be read directly.
type History struct {
	Calls          []porcupine.Operation // to the keys that are checked for linearizability
	Reservations   []Reservation
	Completions    []Completion
	Rejections     []Rejection
	Reads          []Record // during the faults
	FailedReserves []FailedReserve
	Settled        []SettledKey
	Leases         []Lease
	Charges        []Charge
	Payments       []Payment
	Bills          []Bill
	BillResponses  []BillResponse
	Resolved       []string // the keys that needed an operator
	OldKeys        []OldKey
	LateReserves   []LateReserve
	ExpiredKeys    []string // of all requests that failed with key_expired
	Faults         []Fault
	Final          []Record // after the faults, from every node
	Writes         []int64  // when clients received the acknowledgment of a write
	Probes         []Probe  // in the order of their acknowledgments
	Periods        []Period
	Stalls         []Stall
	Sent           int // number of calls of any kind

	mu    sync.Mutex
	start time.Time
}

// New returns an empty history of a campaign that began at start.
func New(start time.Time) *History { return &History{start: start} }

// Now returns the time since the start of the campaign.
func (h *History) Now() int64 { return int64(time.Since(h.start)) }

// Add calls add, which appends to the history.
func (h *History) Add(add func(*History)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	add(h)
}

// AddWrite records that a client received the acknowledgment of a write.
func (h *History) AddWrite() {
	now := h.Now()
	h.Add(func(h *History) { h.Writes = append(h.Writes, now) })
}

// CountCall counts a call that was sent.
func (h *History) CountCall() { h.Add(func(h *History) { h.Sent++ }) }

// event is a line of the file that Write writes.
type event struct {
	Event string
	Data  any
}

// Write writes the history to a file with one JSON object per line, so that `grep KEY` finds all
// events of a key.
func (h *History) Write(path string) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer file.Close()
	out := json.NewEncoder(file)
	for _, events := range [][]event{
		events("call", h.Calls), events("reservation", h.Reservations), events("completion", h.Completions),
		events("rejection", h.Rejections), events("read", h.Reads), events("failed reserve", h.FailedReserves),
		events("settled", h.Settled), events("lease", h.Leases), events("charge", h.Charges),
		events("payment", h.Payments), events("fault", h.Faults), events("final read", h.Final),
		events("bill", h.BillResponses), events("resolved", h.Resolved),
		events("old key", h.OldKeys), events("late reserve", h.LateReserves), events("key_expired", h.ExpiredKeys),
		events("probe", h.Probes), events("period", h.Periods), events("stall", h.Stalls),
	} {
		for _, e := range events {
			if err := out.Encode(e); err != nil {
				return err
			}
		}
	}
	return file.Close()
}

func events[T any](name string, list []T) (all []event) {
	for _, data := range list {
		all = append(all, event{name, data})
	}
	return all
}

// OfKey returns the calls of a key that are checked for linearizability.
func (h *History) OfKey(key string) (calls []porcupine.Operation) {
	for _, op := range h.Calls {
		if op.Input.(linear.Call).Key == key {
			calls = append(calls, op)
		}
	}
	return calls
}

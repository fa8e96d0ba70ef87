// Package breaker is the circuit breaker of one route in one gateway. It stops a new operation that would probably end with an
// unknown outcome, which is so in two cases:
//
//   - The service fails: ten attempts that started in a row have ended unknown (failing.go).
//   - The service is behind: it has more attempts than it can finish within the route's timeout (backlog.go).
//
// Unless those attempts belong to three or more accounts, only their own accounts are stopped. Failures also stop only the
// endpoint that they share (endpoint.go). A stopped attempt waits for its turn (delay.go). Single trials pass meanwhile, even while
// others hang (trials.go). A success outweighs all attempts that started before it.
//
// A breaker knows nothing of keys, so a mistake here can only delay or refuse a request, or fail to.
package breaker

import (
	"slices"
	"sync"
	"time"
)

const (
	manyAccounts = 3 // whose trouble stops everyone
	ownTrouble   = 3 // attempts, with which an account is more than a bystander
)

// everyone stands for all accounts. It is not a valid tenant.
const everyone = "\x00"

// Result is what an attempt says about the service.
type Result int

// The results of an attempt.
const (
	Neutral   Result = iota // nothing, for example because it was not sent, or its request was invalid
	Succeeded               // the service works
	Failed                  // its outcome is unknown
)

// Breaker is safe for concurrent use. The zero value stops nothing.
type Breaker struct {
	mu       sync.Mutex
	timeout  time.Duration // of the route
	wait     time.Duration // likewise
	arrived  int           // the number of attempts
	started  uint64        // the number of those that have started
	open     []*Attempt    // that run or have failed, and started after all that have succeeded; oldest first
	stops    stops
	failedAt time.Time // when enough attempts last failed in a row
	pace     pace
	trials   trials // of the accounts that have no stop of their own
	queue    queue
}

// Attempt is a request that may go to the service. Start and End of a nil Attempt do nothing.
type Attempt struct {
	b       *Breaker
	account string
	target  Target
	arrival int // in the order of the arrivals

	// The mutex of b protects the other fields.
	number    uint64 // in the order of the starts; 0 before Start
	startedAt time.Time
	isTrial   bool
	ended     bool
}

// Attempt returns an attempt that has not started. timeout and wait are those of the route. The caller must call End.
func (b *Breaker) Attempt(account string, target Target, timeout, wait time.Duration) *Attempt {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.timeout = timeout
	b.wait = wait
	b.arrived++
	return &Attempt{b: b, account: account, target: target, arrival: b.arrived}
}

// Stopped returns why a new key should not start at once, or "".
func (a *Attempt) Stopped() string {
	a.b.mu.Lock()
	defer a.b.mu.Unlock()
	return a.cause(a.b.pacedBacklog())
}

// cause returns why the attempt is stopped, or "".
func (a *Attempt) cause(late backlog) string {
	switch {
	case a.b.stops.covers(everyone, a.target):
		return "keeps failing"
	case a.b.stops.covers(a.account, a.target):
		return "keeps failing for this account"
	case late.room <= 0 && late.affects(a.account):
		return "is too far behind"
	}
	return ""
}

// Start notes that the request goes to the service. Only the first call counts.
func (a *Attempt) Start() {
	if a == nil {
		return
	}
	a.b.mu.Lock()
	defer a.b.mu.Unlock()
	a.start()
}

func (a *Attempt) start() {
	if a.number != 0 {
		return
	}
	b := a.b
	b.started++
	a.number = b.started
	a.startedAt = time.Now()
	b.open = append(b.open, a)
}

// End notes the result. Only the first call counts, and before Start, every result is Neutral.
func (a *Attempt) End(result Result) {
	if a == nil {
		return
	}
	b := a.b
	b.mu.Lock()
	defer b.mu.Unlock()
	if a.ended || a.number == 0 {
		return
	}
	a.ended = true
	if result != Failed {
		b.trialsOf(a.account).undo(a)
	}
	b.pace.note(a, result)
	if result == Failed && b.stops.explains(a) {
		b.stops[a.account].extend(a)
		result = Neutral // It says nothing about other accounts.
	}
	switch i := slices.Index(b.open, a); {
	case result == Succeeded:
		b.stops.lift(a, b.open[:i+1])
		b.open = b.open[i+1:]
	case i < 0: // A later attempt has succeeded.
	case result == Failed:
		b.noteFailure(i)
	default:
		b.open = slices.Delete(b.open, i, i+1)
	}
}

// affected returns the accounts that the trouble of these attempts stops.
func affected(attempts []*Attempt) (accounts []string) {
	counts := map[string]int{}
	for _, a := range attempts {
		counts[a.account]++
		if len(counts) == manyAccounts {
			return []string{everyone}
		}
		if counts[a.account] == ownTrouble {
			accounts = append(accounts, a.account)
		}
	}
	return accounts
}

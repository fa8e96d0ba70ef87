// Package breaker is the circuit breaker of one route in one gateway. It says when a new operation would probably end with an
// unknown outcome, which is so in two cases:
//
//   - The service fails: ten attempts that started in a row have ended unknown (failing.go).
//   - The service is behind: it has more attempts than it can finish within the route's timeout (backlog.go).
//
// Unless those attempts belong to three or more accounts, only their own accounts are stopped. A single trial passes every few
// seconds, even while others hang. A success outweighs all attempts that started before it.
//
// A breaker knows nothing of keys, so a mistake here can only refuse a request, or fail to.
package breaker

import (
	"slices"
	"sync"
	"time"
)

const (
	// TrialPause is the time between two trials.
	TrialPause = 5 * time.Second
	// ownTrialPause applies to accounts that have just tried, so that those that always fail cannot take all trials.
	ownTrialPause = 8 * time.Second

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
	mu      sync.Mutex
	started uint64     // the number of attempts
	open    []*Attempt // that run or have failed, and started after all that have succeeded; oldest first
	stops   stops
	pace    pace
	trials  trials // of the accounts that have no stop of their own
}

// trials spaces out the trials of a stop.
type trials struct {
	last *Attempt // or the failure that began the stop; nil if a trial is due
	at   time.Time
}

// trialsOf returns the trials for which an account competes.
func (b *Breaker) trialsOf(account string) *trials {
	if account != everyone && b.stops.has(account) {
		return &b.stops[account].trials
	}
	return &b.trials
}

// Attempt is a request that may go to the service. A nil Attempt is never stopped, and its Start and End do nothing.
type Attempt struct {
	b       *Breaker
	account string
	timeout time.Duration

	// The mutex of b protects the other fields.
	number    uint64 // in the order of the starts; 0 before Start
	startedAt time.Time
	ended     bool
}

// Attempt returns an attempt that has not started. timeout is that of the route. The caller must call End.
func (b *Breaker) Attempt(account string, timeout time.Duration) *Attempt {
	return &Attempt{b: b, account: account, timeout: timeout}
}

// Stopped returns why a new key should not start, or "".
func (a *Attempt) Stopped() string {
	if a == nil {
		return ""
	}
	b := a.b
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.stops.has(everyone):
		return "keeps failing"
	case b.stops.has(a.account):
		return "keeps failing for this account"
	case b.isBehind(a):
		return "is too far behind"
	}
	return ""
}

// TakeTrial reports whether a stopped attempt may start anyway, to find out whether the service is back.
func (a *Attempt) TakeTrial() bool {
	b := a.b
	b.mu.Lock()
	defer b.mu.Unlock()
	t := b.trialsOf(a.account)
	if t.last != nil {
		pause := TrialPause
		hasFailed := func(other *Attempt) bool { return other.ended && other.account == a.account }
		if t.last.account == a.account || slices.ContainsFunc(b.open, hasFailed) {
			pause = ownTrialPause
		}
		if time.Since(t.at) < pause {
			return false
		}
	}
	*t = trials{a, time.Now()}
	return true
}

// Start notes that the request goes to the service.
func (a *Attempt) Start() {
	if a == nil {
		return
	}
	b := a.b
	b.mu.Lock()
	defer b.mu.Unlock()
	b.started++
	a.number, a.startedAt = b.started, time.Now()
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
	if a.ended {
		return
	}
	a.ended = true
	if a.number == 0 {
		result = Neutral
	}
	if t := b.trialsOf(a.account); t.last == a && result != Failed { // It has blocked no key, so the next one need not wait.
		t.last = nil
	}
	b.pace.note(a, result)
	if result == Failed && b.stops.has(a.account) {
		b.stops[a.account].until = time.Now().Add(maxStop)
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

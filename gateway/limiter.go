package gateway

import (
	"sync"
	"sync/atomic"
)

// limiter limits a route's concurrent requests to the upstream. The limit can change at any time.
type limiter struct {
	used, limit atomic.Int64
	// fair gives an account its first slot even above the limit, unless that many accounts have one. So a few accounts cannot
	// keep the others out, and the total stays below twice the limit.
	fair atomic.Bool

	mu       sync.Mutex
	accounts map[string]int // their slots
}

// acquire takes a slot. It returns false if no slot is free. Unprotected requests have the account "".
func (l *limiter) acquire(account string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	taken := l.used.Load()
	if l.fair.Load() && l.accounts[account] == 0 {
		taken = int64(len(l.accounts))
	}
	if taken >= l.limit.Load() {
		return false
	}
	if l.accounts == nil {
		l.accounts = map[string]int{}
	}
	l.accounts[account]++
	l.used.Add(1)
	return true
}

// release frees a slot that acquire has taken.
func (l *limiter) release(account string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.used.Add(-1)
	if l.accounts[account]--; l.accounts[account] == 0 {
		delete(l.accounts, account)
	}
}

// busy reports whether more than half of the slots are in use.
func (l *limiter) busy() bool { return 2*l.used.Load() > l.limit.Load() }

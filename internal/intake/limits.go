package intake

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/onced/onced"
)

// This file restricts how many reserves per second each tenant can send to a node, and how many records it can
// have in the cluster.
//
// It refuses only reserves. The holder of a reservation can always complete, release, or renew it. A reserve above
// the rate is refused before the keeper looks at the key. The keeper itself enforces the number of records, because
// only the log decides it.

// LimitsConfig contains the limits of each tenant. 0 means no limit.
type LimitsConfig struct {
	Rate    float64 // reserves per second
	Burst   int     // reserves at once after a pause; defaults to one second's worth, at least 1
	MaxKeys int64   // records
}

// Limits enforces a LimitsConfig. The API, the gateway, and the Redis port of a node share it, so that a tenant has one limit.
type Limits struct {
	limiter *limiter // nil without a rate
	maxKeys int64
}

// NewLimits returns limits of which no tenant has used anything.
func NewLimits(c LimitsConfig) *Limits {
	l := &Limits{maxKeys: c.MaxKeys}
	if c.Rate > 0 {
		l.limiter = newLimiter(c.Rate, c.Burst)
	}
	return l
}

// Admit counts the start of an operation, or returns the problem rate_limited.
func (l *Limits) Admit(tenant string) error {
	if l.limiter == nil {
		return nil
	}
	if wait := l.limiter.take(tenant, time.Now()); wait > 0 {
		p := onced.Problemf(onced.CodeRateLimited, "the tenant exceeded its limit of %g reserves per second on this node", l.limiter.rate)
		p.RetryAfter = wait
		return p
	}
	return nil
}

// Keeper returns k with the limits.
func (l *Limits) Keeper(k onced.Keeper) onced.Keeper {
	if l.limiter == nil && l.maxKeys <= 0 {
		return k
	}
	return &limitedKeeper{k, l}
}

// LimitedKeeper returns k with limits of its own.
func LimitedKeeper(k onced.Keeper, c LimitsConfig) onced.Keeper { return NewLimits(c).Keeper(k) }

type limitedKeeper struct {
	onced.Keeper
	limits *Limits
}

// Reserve implements onced.Keeper. It can also return rate_limited and quota_exceeded.
func (l *limitedKeeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	if !Continues(r) {
		if err := l.limits.Admit(r.Tenant); err != nil {
			return onced.ReserveResult{}, err
		}
	}
	if most := l.limits.maxKeys; most > 0 && (r.MaxKeys == 0 || r.MaxKeys > most) {
		r.MaxKeys = most
	}
	return l.Keeper.Reserve(ctx, r)
}

// limiter is a rate limiter for many tenants. It uses the generic cell rate algorithm, which needs only one time per
// tenant. Once that time has passed, the tenant can be forgotten without any effect.
type limiter struct {
	rate     float64
	interval time.Duration // between reserves at the full rate
	burst    time.Duration // how far usedUntil can be in the future

	mu         sync.Mutex
	latest     time.Time            // the latest time that take has seen
	usedUntil  map[string]time.Time // the time until which a tenant has used its rate
	sweepAt    int                  // number of tenants that starts the next sweep
	maxTenants int
}

const minSweep = 1024

func newLimiter(rate float64, burst int) *limiter {
	if burst <= 0 {
		burst = max(1, int(math.Ceil(rate)))
	}
	interval := max(1, time.Duration(float64(time.Second)/rate))
	return &limiter{
		rate: rate, interval: interval, burst: time.Duration(burst-1) * interval,
		usedUntil: map[string]time.Time{}, sweepAt: minSweep, maxTenants: 1 << 17, // about 20 MB
	}
}

// take admits a reserve and returns 0, or returns how long the tenant must wait.
func (l *limiter) take(tenant string, now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Before(l.latest) { // Another reserve read the clock later, but got the lock first.
		now = l.latest
	}
	l.latest = now
	until, known := l.usedUntil[tenant]
	if until.Before(now) {
		until = now
	}
	if wait := until.Sub(now) - l.burst; wait > 0 {
		return wait
	}
	if !known && len(l.usedUntil) >= l.sweepAt {
		l.sweep(now)
	}
	l.usedUntil[tenant] = until.Add(l.interval)
	return 0
}

// sweep forgets inactive tenants. If there are still too many, it also forgets some active ones, which can then exceed
// their rate for a moment. It removes a sixteenth at a time, so that it does not run again immediately.
func (l *limiter) sweep(now time.Time) {
	for tenant, until := range l.usedUntil {
		if !until.After(now) {
			delete(l.usedUntil, tenant)
		}
	}
	for tenant := range l.usedUntil {
		if len(l.usedUntil) <= l.maxTenants-l.maxTenants/16 {
			break
		}
		delete(l.usedUntil, tenant)
	}
	l.sweepAt = min(max(minSweep, 2*len(l.usedUntil)), l.maxTenants)
}

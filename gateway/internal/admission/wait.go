package admission

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onced/onced"
)

// wait performs an action that waits, for at most left. It reports whether the request should try again.
func (a *Admission) wait(next action, length, left time.Duration) bool {
	switch next {
	case awaitKey:
		return a.awaitKey(left)
	case awaitBlocker:
		return a.awaitBlocker(left)
	}
	return a.pause(left, length)
}

// WaitContext returns a context that ends after d, when the client disconnects, or when a shutdown begins.
func (a *Admission) WaitContext(d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(a.Client, d)
	stop := context.AfterFunc(a.Closing, cancel)
	return ctx, func() { stop(); cancel() }
}

// StillWanted reports whether a request that has waited for its turn may start.
func (a *Admission) StillWanted() bool {
	return a.Client.Err() == nil && a.Closing.Err() == nil
}

// pause waits for about d, but at most for left. It reports whether the request should try again.
func (a *Admission) pause(left, d time.Duration) bool {
	ctx, cancel := a.WaitContext(min(left, d+rand.N(d/4)))
	defer cancel()
	<-ctx.Done()
	return a.StillWanted()
}

// awaitBlocker waits for up to left until a running operation that blocks the request has ended. It reports whether the
// request should try again.
func (a *Admission) awaitBlocker(left time.Duration) bool {
	end := time.Now().Add(left)
	ctx, cancel := a.WaitContext(left + a.RequestTimeout)
	defer cancel()
	running, err := a.blockers(ctx, onced.StateInProgress)
	if err == nil && len(running) > 0 {
		rec := slices.MaxFunc(running, func(a, b onced.Record) int { return cmp.Compare(a.LeaseExpiresAt, b.LeaseExpiresAt) })
		wait := min(left, rec.Lease, onced.MaxWait) // With on_unknown: retry, the end of its lease changes no state.
		_, err = a.Internal.Get(ctx, onced.GetRequest{ID: rec.ID, Wait: wait})
		if err == nil || onced.CodeOf(err) == onced.CodeKeyNotFound {
			return a.StillWanted()
		}
	}
	return a.pause(time.Until(end), shortPause)
}

// awaitKey waits for up to left until the key's running operation has ended or another attempt can take over. It
// returns false if the Keeper does not respond.
func (a *Admission) awaitKey(left time.Duration) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(a.Client), left+a.RequestTimeout)
	defer cancel()
	var lease onced.Instant
	for end := time.Now().Add(left); left > 0; left = time.Until(end) {
		wait := min(left, onced.MaxWait)
		if a.Request.OnLapse == onced.Retry { // an expired lease does not change the state, so compare the leases
			wait = min(wait, a.Request.Lease)
		}
		rec, err := a.Keeper.Get(ctx, onced.GetRequest{ID: a.Request.ID, Wait: wait})
		switch {
		case onced.CodeOf(err) == onced.CodeKeyNotFound:
			return true
		case err != nil:
			return false
		case rec.State != onced.StateInProgress || rec.LeaseExpiresAt == lease:
			return true
		}
		lease = rec.LeaseExpiresAt
	}
	return true
}

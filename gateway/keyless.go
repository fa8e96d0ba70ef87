package gateway

import (
	"context"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/keyless"
	"github.com/onced/onced/protect"
)

// This file connects payments without a key to package keyless. It contains what needs the client.

// isKeyless reports whether the gateway has invented the operation's key.
func (o *operation) isKeyless() bool { return o.id.Scope == keyless.Scope }

// joinEqual waits for the attempt of an equal request, and responds with its result. If there is none, it returns false, and
// the operation holds the lock.
func (o *operation) joinEqual() (responded bool) {
	o.lock = keyless.NewLock(o.reservation)
	began, limit := time.Now(), o.wait+o.policy.Timeout+2*o.g.RequestTimeout // The holder also needs a lookup and the cluster.
	result, err := o.lock.Acquire(o.background())
	for onced.CodeOf(err) == onced.CodeRequestInProgress && time.Since(began) < limit && o.stillWanted() {
		result, err = o.lock.Acquire(o.background())
	}
	if result != nil && err == nil {
		err = o.reauthorize()
	}
	switch {
	case err != nil:
		o.refuse(err)
	case result != nil:
		o.replayShared(result)
	default:
		o.wait = max(o.wait-time.Since(began), 0)
		return false
	}
	return true
}

// replayShared sends the response of an equal request.
func (o *operation) replayShared(result *keyless.Result) {
	o.id.Key = result.Key
	if result.Response != nil {
		o.replay(onced.Record{Response: result.Response})
		return
	}
	ctx, cancel := context.WithTimeout(o.background(), o.g.RequestTimeout)
	defer cancel()
	if rec, err := o.g.Keeper.Get(ctx, onced.GetRequest{ID: o.id}); err == nil && rec.State == onced.StateCompleted {
		o.replay(rec)
	} else {
		o.sendUnknown(true)
	}
}

// share passes the end of an attempt on to equal requests. If nothing was executed, they make their own attempt, because
// their credentials may be newer.
func (o *operation) share(outcome protect.Outcome, unstored *onced.Response) {
	if o.lock != nil && outcome != protect.NotExecuted {
		o.lock.Unlock(o.background(), &keyless.Result{Key: o.id.Key, Response: unstored})
	}
}

// Package keyless lets equal payments without a key share one attempt (spec §4.1), so that the second click of a double click
// gets the response to the first.
//
// Equal requests compete for a lock, which is an internal record. Its holder makes the attempt, and completes the record with
// the [Result]. The record's retention ends the sharing, so the clocks of the gateways do not matter.
//
// Safety never depends on the lock. If it is lost, another request becomes an attempt of its own, which the order's records
// and its lookup allow or refuse.
package keyless

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/frozen"
	"github.com/onced/onced/internal/notes"
	"github.com/onced/onced/internal/protect"
)

// Scope is the scope of invented keys. No route reads a key in this scope from a request, or looks one up.
const Scope = "keyless"

const (
	window   = time.Second     // how long a result is shared after its attempt
	maxLease = 5 * time.Second // limits how long the lock of a dead gateway delays a request
	maxWait  = time.Second     // of one call of Acquire
	maxBody  = 512 << 10       // of Result.Response, so that its JSON fits in a record of the default size
)

// NewKey invents the key for an attempt.
func NewKey() onced.Key { return onced.Key(rand.Text()) }

// Result says where the response of an attempt is. Gateways of different releases exchange it as JSON.
type Result struct {
	Key onced.Key `json:"key"`
	// Response is set only if it has left the outcome unknown, because the key's record has no response then.
	Response *onced.Response `json:"response,omitempty"`
}

// Lock is the right to make the attempt for equal requests. It belongs to one request.
type Lock struct {
	record protect.Operation
	held   bool
}

// NewLock returns the lock for all requests that equal the attempt, which must have Pays.
func NewLock(attempt *protect.Operation) *Lock {
	r := attempt.Request.WithDefaults()
	// The labels include the order, which can be in a part of the request that the fingerprint leaves out.
	request := frozen.Sprintf("%q %q %q %q", r.Fingerprint, attempt.Request.OwnerSuffix, r.Pays.Name, r.Subject.Labels)
	return &Lock{record: protect.Operation{
		Keeper: attempt.Internal, Timeout: attempt.Timeout, Log: attempt.Log,
		Request: onced.ReserveRequest{
			ID:    notes.ID(notes.Keyless, onced.ID{Tenant: r.Tenant, Key: onced.Key(request)}),
			Lease: min(r.Lease, maxLease), Retention: window, OnLapse: onced.Retry,
		},
	}}
}

// Acquire returns the result of an equal request, or nil if the caller now holds the lock. It waits briefly for another
// holder, and then returns request_in_progress. The lock is renewed until Unlock is called or ctx ends.
func (l *Lock) Acquire(ctx context.Context) (*Result, error) {
	l.record.State = protect.State{}
	granted, err := l.record.Reserve(ctx, maxWait)
	switch {
	case err != nil:
		return nil, err
	case granted.Replayed:
		result := new(Result)
		return result, json.Unmarshal(granted.Record.Response.Body, result)
	}
	l.held = true
	l.record.StartRenewing(ctx)
	return nil, nil
}

// Unlock gives the result to the equal requests. If it is nil, one of them gets the lock instead. Unlock does nothing if l is
// nil or is not held.
func (l *Lock) Unlock(ctx context.Context, result *Result) {
	if l == nil || !l.held {
		return
	}
	l.held = false
	l.record.StopRenewing()
	r := &l.record
	ctx, cancel := context.WithTimeout(ctx, maxLease)
	defer cancel()
	var err error
	if result == nil {
		err = r.Keeper.Release(ctx, onced.ReleaseRequest{ID: r.Request.ID, Token: r.State.Token})
	} else {
		if result.Response != nil && len(result.Response.Body) > maxBody {
			result = &Result{Key: result.Key}
		}
		body, _ := json.Marshal(result) // cannot fail
		_, err = r.Keeper.Complete(ctx, onced.CompleteRequest{ID: r.Request.ID, Token: r.State.Token, Response: &onced.Response{Status: 200, Body: body}})
	}
	if err != nil {
		r.Log.Debug("gateway: releasing the lock for equal requests failed; it will expire", "error", err)
	}
}

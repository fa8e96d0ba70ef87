package admission

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// This file lets equal payments without a key share one attempt (spec §4.1), so that the second click of a double click
// gets the response to the first.
//
// Equal requests compete for a lock, which is an internal record. Its holder makes the attempt, and completes the record with
// the [KeylessResult]. The record's retention ends the sharing, so the clocks of the gateways do not matter.
//
// Safety never depends on the lock. If it is lost, another request becomes an attempt of its own, which the order's records
// and its lookup allow or refuse.

// KeylessScope is the scope of invented keys. No route reads a key in this scope from a request, or looks one up.
const KeylessScope = stored.KeylessScope

const (
	window   = time.Second     // how long a result is shared after its attempt
	maxLease = 5 * time.Second // limits how long the lock of a dead gateway delays a request
	maxWait  = time.Second     // of one call of Acquire
	maxBody  = 512 << 10       // of KeylessResult.Response, so that its JSON fits in a record of the default size
)

// InventKey invents the key for an attempt.
func InventKey() onced.Key { return onced.Key(rand.Text()) }

// KeylessResult says where the response of an attempt is. Gateways of different releases exchange it as JSON.
type KeylessResult struct {
	Key onced.Key `json:"key"`
	// Response is set only if it has left the outcome unknown, because the key's record has no response then.
	Response *onced.Response `json:"response,omitempty"`
}

// KeylessLock is the right to make the attempt for equal requests. It belongs to one request.
type KeylessLock struct {
	record protect.Operation
	held   bool
}

// NewKeylessLock returns the lock for all requests that equal the attempt, which must have Pays.
func NewKeylessLock(attempt *protect.Operation) *KeylessLock {
	r := attempt.Request.WithDefaults()
	// The labels include the order, which can be in a part of the request that the fingerprint leaves out.
	request := stored.Sprintf("%q %q %q %q", r.Fingerprint, attempt.Request.OwnerSuffix, r.Pays.Name, r.Subject.Labels)
	return &KeylessLock{record: protect.Operation{
		Keeper: attempt.Internal, Timeout: attempt.Timeout, Log: attempt.Log,
		Request: onced.ReserveRequest{
			ID:    stored.NoteID(stored.KeylessNote, onced.ID{Tenant: r.Tenant, Key: onced.Key(request)}),
			Lease: min(r.Lease, maxLease), Retention: window, OnLapse: onced.Retry,
		},
	}}
}

// Acquire returns the result of an equal request, or nil if the caller now holds the lock. It waits briefly for another
// holder, and then returns request_in_progress. The lock is renewed until Unlock is called or ctx ends.
func (l *KeylessLock) Acquire(ctx context.Context) (*KeylessResult, error) {
	l.record.State = protect.State{}
	granted, err := l.record.Reserve(ctx, maxWait)
	switch {
	case err != nil:
		return nil, err
	case granted.Replayed:
		result := new(KeylessResult)
		return result, json.Unmarshal(granted.Record.Response.Body, result)
	}
	l.held = true
	l.record.StartRenewing(ctx)
	return nil, nil
}

// Unlock gives the result to the equal requests. If it is nil, one of them gets the lock instead. Unlock does nothing if l is
// nil or is not held.
func (l *KeylessLock) Unlock(ctx context.Context, result *KeylessResult) {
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
			result = &KeylessResult{Key: result.Key}
		}
		body, _ := json.Marshal(result) // cannot fail
		_, err = r.Keeper.Complete(ctx, onced.CompleteRequest{ID: r.Request.ID, Token: r.State.Token, Response: &onced.Response{Status: 200, Body: body}})
	}
	if err != nil {
		r.Log.Debug("gateway: releasing the lock for equal requests failed; it will expire", "error", err)
	}
}

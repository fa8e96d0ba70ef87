package gateway

import (
	"context"
	"fmt"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/notes"
	"github.com/onced/onced/protect"
)

// The gateway stores internal records in the table, where all gateways can read them. They belong to the
// tenant of their operation, have a separate scope, and expire:
//
//   - lookup: a lock, so that an operation has only one lookup at a time. It also provides the cluster's time.
//   - recent: the pause between lookups by gateways that do not have the client's request.
//   - released: the response of an asynchronous operation that was not executed, so that its key is unused.
//   - redirects, which package protect stores.
//
// They never determine whether an operation runs. Only the operation's own record does. The notes of
// cookie.go and of package issuers differ: they have their own tenant, and lead to the records that prevent an operation.
const (
	releasedRetention  = 10 * time.Minute
	lookupLockSlack    = 2 * time.Second // added to the lookup's timeout for the lock's lease
	releasedRetryPause = 100 * time.Millisecond
)

// internalID returns the ID of an internal record about the operation.
func (o *operation) internalID(kind string) onced.ID { return notes.ID(kind, o.id) }

// lookupLock is the right to look up an operation.
type lookupLock struct {
	id    onced.ID
	token onced.Token
	now   onced.Instant // the cluster's time when the lock was granted
}

// lockLookup waits for the lock. If this gateway crashes, the lock expires once the lookup must have ended.
func (o *operation) lockLookup(ctx context.Context) (lookupLock, error) {
	id, lease := o.internalID("lookup"), o.lookupTimeout()+lookupLockSlack
	granted, err := o.g.Internal.Reserve(ctx, onced.ReserveRequest{
		ID: id, Lease: lease, Retention: onced.MinRetention, OnLapse: onced.Retry, Wait: o.wait,
	})
	if err != nil {
		return lookupLock{}, err
	}
	return lookupLock{id: id, token: granted.Record.Token, now: granted.Record.LeaseExpiresAt.Add(-lease)}, nil
}

// unlockLookup releases the lock before the client receives its response, so that the client's next request
// can take it.
func (o *operation) unlockLookup(ctx context.Context, l lookupLock) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lookupLockSlack)
	defer cancel()
	if err := o.g.Internal.Release(ctx, onced.ReleaseRequest{ID: l.id, Token: l.token}); err != nil {
		o.log.Debug("gateway: releasing the lock for a lookup failed; it will expire", "error", err)
	}
}

// nextTurn returns when a gateway without the client's request may start the next lookup. The time is in the past if
// there was no recent one. Without this pause, all gateways would look up an operation whose own gateway has failed.
func (o *operation) nextTurn(ctx context.Context) time.Time {
	rec, err := o.g.Internal.Get(ctx, onced.GetRequest{ID: o.internalID("recent"), Stale: true})
	if err != nil {
		return time.Time{}
	}
	return rec.LeaseExpiresAt.Time()
}

// setNextTurn makes all gateways without the client's request wait before the next lookup.
func (o *operation) setNextTurn(ctx context.Context, pause time.Duration) {
	pause = max(pause, onced.MinRetention)
	turn := onced.ReserveRequest{ID: o.internalID("recent"), Lease: pause, Retention: pause, OnLapse: onced.Retry}
	if _, err := o.g.Internal.Reserve(ctx, turn); err != nil {
		o.log.Debug("gateway: other gateways may repeat a lookup", "error", err)
	}
}

// storeReleased stores the response of an operation that was not executed, so that the client can fetch it
// after the operation's record is gone. It must be called before the key is released.
func (o *operation) storeReleased(response *onced.Response) {
	id := o.internalID(notes.Released)
	id.Key += onced.Key(fmt.Sprintf(".%016d", uint64(o.token))) // sorted by attempt
	for {
		ctx, cancel := context.WithTimeout(o.background(), o.g.RequestTimeout)
		err := protect.StoreInternal(ctx, o.g.Internal, id, releasedRetention, response)
		cancel()
		if onced.CodeOf(err) != onced.CodeUnavailable {
			if err != nil {
				o.log.Warn("gateway: the response of an operation that released its key is not kept", "error", err)
			}
			return
		}
		select {
		case <-o.g.background.Done():
			return
		case <-time.After(releasedRetryPause):
		}
	}
}

// releasedResponse returns the record with the latest response from storeReleased. It returns key_not_found
// if there is none.
func (o *operation) releasedResponse(ctx context.Context) (onced.Record, error) {
	scope := protect.InternalScope
	for _, prefix := range notes.ReleasedPrefixes(o.id) {
		page, err := o.g.Internal.List(ctx, onced.ListRequest{
			Tenant: o.id.Tenant, Scope: &scope, State: onced.StateCompleted, Prefix: prefix, Limit: onced.MaxListLimit,
		})
		if err != nil {
			return onced.Record{}, err
		}
		if len(page.Records) > 0 {
			return o.g.Internal.Get(ctx, onced.GetRequest{ID: page.Records[len(page.Records)-1].ID})
		}
	}
	return onced.Record{}, onced.Problemf(onced.CodeKeyNotFound, "no operation has this key: the key was never used, its operation was not executed, or the record has expired; to run it, send the original request with the same key")
}

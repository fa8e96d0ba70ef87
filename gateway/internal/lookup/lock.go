package lookup

import (
	"context"
	"log/slog"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// Lookups use these internal records, which never determine whether an operation runs:
//
//   - lookup: a lock, so that an operation has only one lookup at a time. It also provides the cluster's time.
//   - keyTurn and orderTurn: the pause between lookups by gateways that do not have the client's request.
const (
	keyTurn   = "recent"
	orderTurn = "recent-order"
)

const lookupLockSlack = 2 * time.Second // added to the lookup's timeout for the lock's lease

// lookupLock is the right to look up an operation.
type lookupLock struct {
	id    onced.ID
	token onced.Token
	now   onced.Instant // the cluster's time when the lock was granted
}

// lockLookup waits for the lock. If this gateway crashes, the lock expires once the lookup must have ended.
func (s Settler) lockLookup(ctx context.Context, q *Query, wait time.Duration) (lookupLock, error) {
	id, lease := stored.NoteID("lookup", q.ID), q.timeout()+lookupLockSlack
	granted, err := s.Internal.Reserve(ctx, onced.ReserveRequest{
		ID: id, Lease: lease, Retention: onced.MinRetention, OnLapse: onced.Retry, Wait: wait,
	})
	if err != nil {
		return lookupLock{}, err
	}
	return lookupLock{id: id, token: granted.Record.Token, now: granted.Record.LeaseExpiresAt.Add(-lease)}, nil
}

// unlockLookup releases the lock before the client receives its response, so that the client's next request
// can take it.
func (s Settler) unlockLookup(ctx context.Context, q *Query, l lookupLock) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lookupLockSlack)
	defer cancel()
	if err := s.Internal.Release(ctx, onced.ReleaseRequest{ID: l.id, Token: l.token}); err != nil {
		q.Log.Debug("gateway: releasing the lock for a lookup failed; it will expire", "error", err)
	}
}

// nextTurn returns when a gateway without the client's request may start the next lookup. The time is in the past if
// there was no recent one. Without this pause, all gateways would look up an operation whose own gateway has failed.
func (s Settler) nextTurn(ctx context.Context, kind string, id onced.ID) time.Time {
	rec, err := s.Internal.Get(ctx, onced.GetRequest{ID: stored.NoteID(kind, id), Stale: true})
	if err != nil {
		return time.Time{}
	}
	return rec.LeaseExpiresAt.Time()
}

// setNextTurn makes all gateways without the client's request wait before the next lookup.
func (s Settler) setNextTurn(ctx context.Context, log *slog.Logger, kind string, id onced.ID, pause time.Duration) {
	pause = max(pause, onced.MinRetention)
	turn := onced.ReserveRequest{ID: stored.NoteID(kind, id), Lease: pause, Retention: pause, OnLapse: onced.Retry}
	if _, err := s.Internal.Reserve(ctx, turn); err != nil {
		log.Debug("gateway: other gateways may repeat a lookup", "error", err)
	}
}

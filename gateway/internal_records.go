package gateway

import (
	"context"
	"fmt"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// The gateway stores internal records in the table, where all gateways can read them. They belong to the
// tenant of their operation, have a separate scope, and expire:
//
//   - released: the response of an asynchronous operation that was not executed, so that its key is unused.
//   - lookup and recent, which package lookup stores.
//   - keyless, which the package of that name stores.
//   - redirects, which package protect stores.
//
// They never determine whether an operation runs. Only the operation's own record does. The notes of
// cookie.go and of package issuers differ: they have their own tenant, and lead to the records that prevent an operation.
const (
	releasedRetention  = 10 * time.Minute
	releasedRetryPause = 100 * time.Millisecond
)

// internalID returns the ID of an internal record about the operation.
func (o *operation) internalID(kind string) onced.ID { return stored.NoteID(kind, o.id) }

// storeReleased stores the response of an operation that was not executed, so that the client can fetch it
// after the operation's record is gone. It must be called before the key is released.
func (o *operation) storeReleased(response *onced.Response) {
	id := o.internalID(stored.ReleasedNote)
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
	for _, prefix := range stored.ReleasedPrefixes(o.id) {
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

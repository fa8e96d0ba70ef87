package notify

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/protect"
)

// Notes and events are completed internal records of a tenant of their own, so they are never running or unknown, and
// count toward no user's quota. They are written by an import, which stores several records in one command, keeps a record
// that already exists, and has no limit on retention.
const (
	tenant       = "onced:notifications"
	notePrefix   = "open/"   // followed by the incident
	outboxPrefix = "outbox/" // followed by the ID of the event
	retention    = 100 * 365 * 24 * time.Hour
)

func internalID(key string) onced.ID {
	return onced.ID{Tenant: tenant, Scope: protect.InternalScope, Key: onced.Key(key)}
}

// item returns an internal record that contains v as JSON.
func item(key string, v any) onced.Item {
	body, _ := json.Marshal(v) // Notes and events contain only strings, numbers, and times.
	return onced.Item{
		ID: internalID(key), State: onced.StateCompleted, Fingerprint: new(""), Attempt: 1, Retention: retention,
		Response: &onced.Response{Status: http.StatusOK, Body: body},
	}
}

func (n *Notifier) write(ctx context.Context, items ...onced.Item) error {
	if len(items) == 0 {
		return nil
	}
	_, err := n.Node.Import(ctx, onced.ImportRequest{Items: items})
	return err
}

// get returns a record, whose state is absent if there is none. A stale read needs no other node. It contains all that
// an earlier list on this node has seen.
func (n *Notifier) get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	record, err := n.Node.Get(ctx, r)
	if onced.CodeOf(err) == onced.CodeKeyNotFound {
		return onced.Record{}, nil
	}
	return record, err
}

// internalRecords returns the request that lists the notes or the outbox.
func internalRecords(prefix string) onced.ListRequest {
	return onced.ListRequest{Tenant: tenant, Scope: new(protect.InternalScope), Prefix: prefix, State: onced.StateCompleted}
}

type lister func(context.Context, onced.ListRequest) (onced.ListResult, error)

// pageSize is small enough that the notes and events for a page fit into one import.
const pageSize = 100

// scan goes through a list that can be very long. read examines each record, and returns what must be done about it, or
// nil. write does that for a page. The reading uses at most 5 percent of one CPU, and scan waits while the outbox is full.
func scan[T any](ctx context.Context, n *Notifier, list lister, r onced.ListRequest,
	read func(context.Context, onced.Record) (*T, error), write func(context.Context, []*T) error,
) error {
	r.Limit = pageSize
	for {
		for n.waiting.Load() >= n.maxWaiting {
			if !pause(ctx, tick) {
				return ctx.Err()
			}
		}
		page, err := list(ctx, r)
		if err != nil {
			return err
		}
		start := time.Now() // after the list, which mostly waits for other nodes
		var found []*T
		for _, record := range page.Records {
			v, err := read(ctx, record)
			if err != nil {
				return err
			}
			if v != nil {
				found = append(found, v)
			}
		}
		busy := time.Since(start)
		if err := write(ctx, found); err != nil {
			return err
		}
		n.waiting.Add(int64(len(found))) // until the sender counts again
		if r.Cursor = page.NextCursor; !pause(ctx, 20*busy) || r.Cursor == "" {
			return ctx.Err()
		}
	}
}

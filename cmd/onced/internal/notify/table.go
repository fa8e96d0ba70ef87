package notify

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// Notes and events are completed internal records of a tenant of their own, so they are never running or unknown, and
// count toward no user's quota. They are written by an import, which stores several records in one command, keeps a record
// that already exists, and has no limit on retention.
const (
	tenant         = stored.NotificationTenant
	notePrefix     = "open/"     // followed by the incident
	outboxPrefix   = "outbox/"   // followed by the ID of the event
	reportedPrefix = "reported/" // followed by the incident of an order
	retention      = 100 * 365 * 24 * time.Hour
)

func internalID(key string) onced.ID {
	return onced.ID{Tenant: tenant, Scope: protect.InternalScope, Key: onced.Key(key)}
}

// labelsOf returns the labels for the items about a record.
func labelsOf(r onced.Record) []onced.Header {
	return stored.LabelHeaders(r.Subject.Erased(fsm.LabelPrefix))
}

// item returns an internal record that contains v as JSON.
func item(key string, v any, labels ...onced.Header) admin.Item {
	body, _ := json.Marshal(v) // Notes and events contain only strings, numbers, and times.
	return admin.Item{
		ID: internalID(key), State: onced.StateCompleted, Fingerprint: new(""), Attempt: 1, Retention: retention,
		Response: &onced.Response{Status: http.StatusOK, Headers: labels, Body: body},
	}
}

func (n *Notifier) write(ctx context.Context, items ...admin.Item) error {
	_, err := n.Node.Import(ctx, admin.ImportRequest{Items: items})
	return err
}

// get returns a record, with StateAbsent if the key is unused. A stale read needs no other node. It contains all that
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

const (
	pageSize   = 250
	restFactor = 10               // a scan rests this many times as long as it has read
	maxRest    = 10 * time.Second // A read can also be slow because it has waited for other nodes.
)

// job writes an event to the outbox.
type job func(context.Context) error

// examiner returns the job that a record needs, or nil.
type examiner func(context.Context, onced.Record) (job, error)

// scan goes through a list that can be very long, and runs the jobs for its records. One that fails does not stop the
// others. scan pauses after each page, so that it leaves the CPU to requests, and waits while the outbox is full.
func (n *Notifier) scan(ctx context.Context, list func(context.Context, onced.ListRequest) (onced.ListResult, error),
	r onced.ListRequest, examine examiner,
) (failure error) {
	for r.Limit = pageSize; ; {
		for n.waiting.Load() >= n.maxWaiting {
			if !pause(ctx, tick) {
				return ctx.Err()
			}
		}
		start := time.Now()
		page, err := list(ctx, r)
		if err != nil {
			return err
		}
		var jobs []job
		for _, record := range page.Records {
			j, err := examine(ctx, record)
			if failure = cmp.Or(failure, err); j != nil {
				jobs = append(jobs, j)
			}
		}
		busy := time.Since(start)
		failure = cmp.Or(failure, runAll(ctx, jobs))
		n.waiting.Add(int64(len(jobs))) // until the sender counts again
		if r.Cursor = page.NextCursor; !pause(ctx, min(restFactor*busy, maxRest)) || r.Cursor == "" {
			return failure
		}
	}
}

// runAll runs the jobs at the same time, so that their commands share log entries. It returns the first error.
func runAll(ctx context.Context, jobs []job) error {
	errs := make([]error, len(jobs))
	var running sync.WaitGroup
	for i, j := range jobs {
		running.Go(func() { errs[i] = j(ctx) })
	}
	running.Wait()
	return cmp.Or(errs...)
}

package notify

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

const (
	maxDeliveries = 8 // at the same time
	firstRetry    = time.Second
	lastRetry     = time.Minute      // the pause doubles up to this
	reportAfter   = 10 * time.Second // an event that has failed and is this old is a finding
	logInterval   = time.Minute      // between two warnings about failed deliveries
)

// sender empties the outbox during one leadership.
type sender struct {
	*Notifier
	slots   chan struct{} // has an element for each running delivery
	running sync.WaitGroup

	mu       sync.Mutex
	events   map[string]*progress // the outbox, by the ID of the event
	loggedAt time.Time
}

// progress describes the attempts to deliver an event. The sender's mutex guards its fields, except the first two.
type progress struct {
	id        string
	writtenAt time.Time

	running  bool
	failures int
	err      error // of the last attempt that failed
	retryAt  time.Time
}

func newSender(n *Notifier) *sender {
	return &sender{Notifier: n, slots: make(chan struct{}, maxDeliveries)}
}

// sendDue reads the outbox, and starts deliveries for at most one tick. New events therefore never wait behind a long
// queue of those that keep failing.
func (s *sender) sendDue(ctx context.Context) error {
	if err := s.readOutbox(ctx); err != nil {
		return err
	}
	s.Node.SetFinding(admin.FindingNotifications, s.describeFailures())
	end := time.After(tick)
	for _, p := range s.due() {
		select {
		case s.slots <- struct{}{}:
		case <-end:
			return nil
		case <-ctx.Done():
			return nil
		}
		s.mu.Lock()
		p.running = true
		s.mu.Unlock()
		s.running.Go(func() {
			defer func() { <-s.slots }()
			if !s.attempt(ctx, p) {
				pause(ctx, firstRetry) // This limits the rate of requests to a receiver that fails quickly.
			}
		})
	}
	return nil
}

func (s *sender) readOutbox(ctx context.Context) error {
	events := map[string]*progress{}
	r := internalRecords(outboxPrefix)
	for r.Limit = onced.MaxListLimit; ; {
		page, err := s.Node.List(ctx, r)
		if err != nil {
			return err
		}
		for _, record := range page.Records {
			if !record.Imported { // A caller that may choose its tenant has written it, and must not get it signed.
				continue
			}
			id := strings.TrimPrefix(string(record.Key), outboxPrefix)
			if events[id] = s.events[id]; events[id] == nil {
				events[id] = &progress{id: id, writtenAt: record.CreatedAt.Time()}
			}
		}
		if r.Cursor = page.NextCursor; r.Cursor == "" {
			s.events = events
			s.waiting.Store(int64(len(events)))
			return nil
		}
	}
}

// due returns the events that can be sent now: first those with the fewest failures, and of those the oldest.
func (s *sender) due() []*progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	due := slices.DeleteFunc(slices.Collect(maps.Values(s.events)), func(p *progress) bool {
		return p.running || now.Before(p.retryAt) || s.events[predecessor(p.id)] != nil
	})
	slices.SortFunc(due, func(a, b *progress) int {
		return cmp.Or(cmp.Compare(a.failures, b.failures), a.writtenAt.Compare(b.writtenAt))
	})
	return due
}

// attempt tries to deliver an event and to delete it. It reports whether that has succeeded.
func (s *sender) attempt(ctx context.Context, p *progress) bool {
	var refused error
	event, err := s.sendable(ctx, p.id)
	if event != nil {
		if refused = s.Receiver.deliver(ctx, s.transport, p.id, event.Response.Body); refused == nil {
			s.delivered.Inc()
			err = s.Node.Discard(ctx, event.ID, event.Token)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	p.running = false
	switch {
	case ctx.Err() != nil:
	case err != nil:
		s.logTableError(err)
	case refused != nil:
		s.failed.Inc()
		p.err, p.retryAt = refused, time.Now().Add(min(firstRetry<<min(p.failures, 10), lastRetry))
		p.failures++
		if time.Since(s.loggedAt) >= logInterval {
			s.loggedAt = time.Now()
			s.Logger.Warn("a notification was not delivered, and will be sent again", "webhook_id", p.id, "error", refused)
		}
	}
	return err == nil && refused == nil
}

// sendable returns the record of an event, or nil if it is gone or must wait for its predecessor. The pages of a list do
// not prove either, because they are from different times.
func (s *sender) sendable(ctx context.Context, id string) (*onced.Record, error) {
	event, err := s.get(ctx, onced.GetRequest{ID: internalID(outboxPrefix + id)})
	if err != nil || !event.Imported || event.Response == nil {
		return nil, err
	}
	if first := predecessor(id); first != "" {
		record, err := s.get(ctx, onced.GetRequest{ID: internalID(outboxPrefix + first), Stale: true})
		if err != nil || record.State != onced.StateAbsent {
			return nil, err
		}
	}
	return &event, nil
}

// describeFailures returns the text of the finding, or "" if deliveries work.
func (s *sender) describeFailures() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var oldest *progress
	for _, p := range s.events {
		if p.err != nil && (oldest == nil || p.writtenAt.Before(oldest.writtenAt)) {
			oldest = p
		}
	}
	if oldest == nil || time.Since(oldest.writtenAt) < reportAfter {
		return ""
	}
	return fmt.Sprintf("%s cannot deliver notifications (%v; %d waiting): check notify_url, and that the receiver is running, "+
		"has the secret in notify_secret_file, and responds to every event with 2xx", s.NodeID, oldest.err, len(s.events))
}

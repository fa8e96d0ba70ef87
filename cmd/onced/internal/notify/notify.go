// Package notify sends a signed webhook when an outcome stays unknown, and another one when it is settled. It also reports
// orders that their lookups keep from being paid, and paid orders whose handler was interrupted.
//
// All its state is in the key table, so that it survives elections and restarts. An incident is one unknown outcome. It
// has a note while it is open, and each event is in an outbox until the receiver has accepted it. The leader runs five
// loops:
//
//   - openIncidents lists the unknown records. For each one that is due and has no note, it writes the note and the
//     event outcome.unknown in one command.
//   - closeIncidents lists the notes. For each one whose record is settled, it writes the event outcome.settled, and then
//     deletes the note.
//   - reportOrders lists the refused payments. For each one that is due, it writes the event order.blocked, and an empty record
//     that prevents a second one and expires by itself.
//   - reportUnconfirmed does the same for the event order.unconfirmed.
//   - The sender delivers the events in the outbox, and then deletes them.
//
// Invariants:
//   - The ID of an event depends only on the record and its notes, so a step that is repeated causes at most a duplicate.
//   - The event outcome.settled is not sent while the event outcome.unknown of its incident is in the outbox.
//   - Responses, inputs, and checkpoints are never part of an event.
package notify

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// Node is the member of the cluster on which a Notifier runs. See cluster.Node.
type Node interface {
	ClusterID() string
	Role() string
	Get(context.Context, onced.GetRequest) (onced.Record, error)
	List(context.Context, onced.ListRequest) (onced.ListResult, error)
	ListMarkers(context.Context, onced.ListRequest) (onced.ListResult, error)
	ListRefusedPayments(context.Context, onced.ListRequest) (onced.ListResult, error)
	UnconfirmedOrders() ([]onced.Record, error)
	KeyHistory(context.Context, onced.ID) (admin.KeyHistory, error)
	Import(context.Context, admin.ImportRequest) ([]admin.ImportOutcome, error)
	Discard(context.Context, onced.ID, onced.Token) error
	SetFinding(kind admin.FindingKind, text string)
}

// Config contains the settings of a Notifier.
type Config struct {
	Node     Node
	NodeID   string
	Receiver *Receiver     // nil turns notifications off
	After    time.Duration // how long an outcome must stay unknown
	Console  string        // the URL of the web console
	Logger   *slog.Logger
	Registry prometheus.Registerer
}

const (
	tick = time.Second // the shortest time between two runs of a loop
	// maxWaiting is the size of the outbox from which no more events are written. Their records and notes remain, so they
	// are written later.
	maxWaiting = 10_000
)

// Notifier sends notifications while its node is the leader.
type Notifier struct {
	Config
	transport  http.RoundTripper
	maxWaiting int64

	waiting           atomic.Int64 // the size of the outbox
	delivered, failed prometheus.Counter
}

// New returns a Notifier and registers its metrics.
func New(c Config) *Notifier {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.MaxIdleConnsPerHost, transport.MaxResponseHeaderBytes = maxDeliveries, maxReplyBytes
	n := &Notifier{Config: c, transport: transport, maxWaiting: maxWaiting}
	enabled := prometheus.NewGauge(prometheus.GaugeOpts{Name: "onced_notifications_enabled", Help: "1 if this node has a notify_url."})
	if c.Receiver != nil {
		enabled.Set(1)
	}
	waiting := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "onced_notifications_waiting", Help: "Events that the receiver has not accepted yet. Only the leader counts them.",
	}, func() float64 { return float64(n.waiting.Load()) })
	deliveries := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "onced_notifications_total", Help: "Attempts to deliver an event. The outcome is delivered or failed.",
	}, []string{"outcome"})
	n.delivered, n.failed = deliveries.WithLabelValues("delivered"), deliveries.WithLabelValues("failed")
	c.Registry.MustRegister(enabled, waiting, deliveries)
	return n
}

// Run returns when the context has ended, or at once if notifications are off.
func (n *Notifier) Run(ctx context.Context) {
	for n.Receiver != nil && pause(ctx, tick) {
		if n.Node.Role() == "leader" {
			n.lead(ctx)
		}
	}
}

// lead runs the loops until the node is no longer the leader. If two nodes run them for a moment, they send duplicates.
func (n *Notifier) lead(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	s := newSender(n)
	var loops sync.WaitGroup
	for _, run := range []func(context.Context) error{s.sendDue, n.openIncidents, n.closeIncidents, n.reportOrders, n.reportUnconfirmed} {
		loops.Go(func() {
			for ctx.Err() == nil {
				next := time.Now().Add(tick)
				if err := run(ctx); err != nil && ctx.Err() == nil {
					n.logTableError(err)
				}
				pause(ctx, time.Until(next))
			}
		})
	}
	for pause(ctx, tick) && n.Node.Role() == "leader" {
	}
	cancel()
	loops.Wait()
	s.running.Wait()
	n.waiting.Store(0)
	n.Node.SetFinding(admin.FindingNotifications, "")
}

// logTableError logs a failed call to the node. The node itself reports why it is unavailable.
func (n *Notifier) logTableError(err error) {
	level := slog.LevelWarn
	if onced.CodeOf(err) == onced.CodeUnavailable {
		level = slog.LevelDebug
	}
	n.Logger.Log(context.Background(), level, "notifications are delayed", "error", err)
}

// pause waits for d. It reports whether the context is still active.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

package notify

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

func refuse(context.Context, event) int { return http.StatusServiceUnavailable }

func TestReceiverIsDown(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		f.setReceiver(refuse)
		r := f.end(f.reserve(onced.ReserveRequest{ID: id("k"), Retention: soon}).Record, nil)
		f.want(after + soon)
		if text := f.finding(); text != "" {
			t.Errorf("the first failures are reported: %s", text)
		}
		f.end(r, result)
		f.want(3 * time.Minute) // The record expires.
		if text := f.finding(); !strings.Contains(text, "n1 cannot deliver notifications (status 503; 2 waiting)") {
			t.Errorf("the finding is %q", text)
		}
		if n := f.requestCount(); n > 10 {
			t.Errorf("the receiver got %d requests for one event, want at most 10", n)
		}
		f.setReceiver(nil)
		f.want(lastRetry+soon, "unknown k", "settled k executed holder")
		if text := f.finding(); text != "" {
			t.Errorf("the finding remains: %s", text)
		}
	})
}

func TestBadEventsDoNotBlockOthers(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		f.setReceiver(func(ctx context.Context, e event) int {
			switch {
			case e.Data.Key == "hangs":
				<-ctx.Done()
			case e.Data.Key != "good":
				return http.StatusBadRequest
			}
			return http.StatusNoContent
		})
		f.fail("hangs")
		for i := range 10 * maxDeliveries {
			f.fail(fmt.Sprint("bad", i))
		}
		time.Sleep(after)
		f.fail("good")
		f.want(after+soon, "unknown good")
		f.resolve(id("good"), nil)
		f.want(soon, "settled good not_executed operator ops checked")
	})
}

func TestWorkIsBounded(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		f.setReceiver(refuse)
		f.start(f.Node, 10)
		var items []admin.Item
		for i := range 2*pageSize + 1 {
			items = append(items, admin.Item{ID: id(fmt.Sprint(i)), State: onced.StateUnknown})
		}
		f.must(f.notifier.write(f.ctx, items...))
		f.want(after + 10*time.Second)
		if n := len(f.list(internalRecords(outboxPrefix))); n != pageSize {
			t.Errorf("the outbox has %d events, want one page of %d", n, pageSize)
		}
		if n := f.requestCount(); n > 11*maxDeliveries {
			t.Errorf("the receiver got %d requests in 10 seconds", n)
		}
		var running, most atomic.Int64
		f.setReceiver(func(context.Context, event) int {
			most.Store(max(most.Load(), running.Add(1)))
			defer running.Add(-1)
			time.Sleep(50 * time.Millisecond)
			return http.StatusNoContent
		})
		if got := f.take(20 * time.Second); len(got) != len(items) || len(f.bodies) != len(items) || most.Load() != maxDeliveries {
			t.Errorf("got %d events with %d IDs, %d at once; want %d, %d at once", len(got), len(f.bodies), most.Load(), len(items), maxDeliveries)
		}
	})
}

// dyingNode fails all writes after a number of them, like a leader that has crashed.
type dyingNode struct {
	Node
	writes atomic.Int64
}

var errDead = onced.Problemf(onced.CodeUnavailable, "dead")

func (n *dyingNode) Import(ctx context.Context, r admin.ImportRequest) ([]admin.ImportOutcome, error) {
	if n.writes.Add(-1) < 0 {
		return nil, errDead
	}
	return n.Node.Import(ctx, r)
}

func (n *dyingNode) Discard(ctx context.Context, id onced.ID, token onced.Token) error {
	if n.writes.Add(-1) < 0 {
		return errDead
	}
	return n.Node.Discard(ctx, id, token)
}

// TestCrashAfterEachWrite loses the notifier after each of the five writes of an incident. The receiver checks the order.
func TestCrashAfterEachWrite(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		for writes := 1; writes <= 5; writes++ {
			node := &dyingNode{Node: f.Node}
			node.writes.Store(int64(writes))
			f.start(node, maxWaiting)
			r := f.fail(fmt.Sprint(writes))
			time.Sleep(after + soon)
			f.resolve(r.ID, result)
			time.Sleep(soon)
			f.start(f.Node, maxWaiting)
			events := f.take(2 * soon)
			if len(f.bodies) != 2*writes || events[len(events)-1].Data.Operator != "ops" || len(f.list(onced.ListRequest{Tenant: tenant})) > 0 {
				t.Fatalf("after %d writes: got %d IDs in total, and the events %+v", writes, len(f.bodies), events)
			}
		}
	})
}

// follower is a node whose role a test can change.
type follower struct {
	Node
	leads atomic.Bool
}

func (n *follower) Role() string {
	if n.leads.Load() {
		return "leader"
	}
	return "follower"
}

func TestOnlyTheLeaderSends(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		node := &follower{Node: f.Node}
		f.start(node, maxWaiting)
		f.fail("a")
		f.want(after + soon)
		node.leads.Store(true)
		f.want(soon, "unknown a")
		f.setReceiver(refuse)
		f.resolve(id("a"), nil)
		f.want(reportAfter + soon)
		node.leads.Store(false)
		f.want(soon)
		f.setReceiver(nil)
		f.want(lastRetry + soon)
		if text := f.finding(); text != "" {
			t.Errorf("a follower reports %q", text)
		}
	})
}

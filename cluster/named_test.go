package cluster_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/wire"
)

// calling returns the reserve of a named operation whose key is its input, and the value of its guard.
func calling(key string) onced.ReserveRequest {
	r := payment(key, key)
	r.Lease, r.Timeout, r.Steps = 5*time.Second, time.Second, true
	r.Operation = &onced.Call{Name: "checkout", Account: "ann", Input: `"` + key + `"`}
	return r
}

// resumeDue polls a follower once, follows the offers, and waits until the next poll is due.
func (c *virtualCluster) resumeDue(limit int) (resumed []onced.Record) {
	c.t.Helper()
	n := c.nodes[(c.leader()+1)%3]
	due, err := n.Questions(c.t.Context(), onced.QuestionsRequest{Name: "checkout", Scope: id("").Scope, Operations: true, AllAccounts: true, Limit: limit})
	c.must(err)
	for _, q := range due.Questions {
		r := calling(string(q.Key))
		if q.Input != r.Operation.Input || q.Account != "ann" {
			c.t.Fatalf("the offer is %+v", q)
		}
		r.Operation, r.Subject = &onced.Call{Name: "checkout", Resume: q.Token}, nil
		granted, err := n.Reserve(c.t.Context(), r)
		c.must(err)
		resumed = append(resumed, granted.Record)
	}
	time.Sleep(due.PollAfter)
	return resumed
}

func (c *virtualCluster) wantStopped(key string, want onced.StopReason) {
	c.t.Helper()
	got, err := c.nodes[0].Get(c.t.Context(), onced.GetRequest{ID: id(key)})
	c.must(err)
	list, err := c.nodes[0].List(c.t.Context(), onced.ListRequest{AllTenants: true, Unfinished: true, Prefix: key, Exact: true})
	c.must(err)
	if got.Operation.Stopped != want || len(list.Records) != 1 || list.Records[0].Operation.Stopped != want {
		c.t.Errorf("%s has %+v, and the list %+v; want %q", key, got.Operation, list, want)
	}
}

func TestBacklogDrainsAtItsRate(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		const backlog = 200
		for i := range backlog {
			c.reserve(calling(fmt.Sprint("k", i)))
		}
		c.reserve(calling("last"))
		time.Sleep(2 * time.Minute)
		c.wantStopped("k199", onced.StoppedUnclaimed)
		c.wantReserve(0, payment("new", "last"), onced.CodeGuardUnknown)
		time.Sleep(5 * time.Second) // Each node has seen that.
		first := c.resumeDue(1)
		if len(first) != 1 || first[0].Key != "last" {
			c.t.Fatalf("got %+v, want the operation that has blocked a key", first)
		}
		c.complete(first[0], 200)
		c.wantStopped("k199", "") // It only waits for its turn.
		start, done := time.Now(), 0
		for done < backlog && time.Since(start) < time.Minute {
			for _, r := range c.resumeDue(16) {
				c.complete(r, 200)
				done++
			}
		}
		if took := time.Since(start); done != backlog || took < 2*time.Second || took > 4*time.Second {
			c.t.Errorf("%d operations took %v, want 100 per second", done, took)
		}
	})
}

// TestCrashingOperationStopsAlone has one input that kills its process, with all that runs there.
func TestCrashingOperationStopsAlone(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		for _, key := range []string{"a", "poison", "z"} {
			c.reserve(calling(key))
		}
		crashes, done := 1, 0
		for start := time.Now(); time.Since(start) < 2*time.Minute; {
			running := c.resumeDue(16)
			if slices.ContainsFunc(running, func(r onced.Record) bool { return r.Key == "poison" }) {
				crashes++
				continue
			}
			for _, r := range running {
				c.complete(r, 200)
				done++
			}
		}
		if c.wantStopped("poison", onced.StoppedByCrashes); crashes != 5 || done != 2 {
			c.t.Errorf("got %d crashes and %d finished operations, want 5 and 2", crashes, done)
		}
	})
}

func TestRetryWaitsForANamedOperation(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		r := calling("a")
		running := c.reserve(r)
		c.wantReserve(0, r, onced.CodePending)
		var holder sync.WaitGroup
		holder.Go(func() { time.Sleep(2 * time.Second); c.complete(running, 200) })
		r.Wait = 4 * time.Second
		if got, err := c.nodes[0].Reserve(c.t.Context(), r); !got.Replayed {
			c.t.Errorf("got %+v, %v; want a replay", got, err)
		}
		holder.Wait()
	})
}

// passOn reports that the holder of an operation cannot continue.
func (c *virtualCluster) passOn(r onced.Record) {
	_, err := c.nodes[0].Complete(c.t.Context(), onced.CompleteRequest{ID: r.ID, Token: r.Token, Unknown: true, Stop: true})
	c.must(err)
}

// TestPassedOperationReachesAnotherProcess has an old process that polls just before the new one.
func TestPassedOperationReachesAnotherProcess(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		c.passOn(c.reserve(calling("a")))
		ctx, finish := context.WithTimeout(c.t.Context(), 5*time.Minute)
		defer finish()
		var processes sync.WaitGroup
		for _, run := range []func(onced.Record){c.passOn, func(r onced.Record) { c.complete(r, 200); finish() }} {
			processes.Go(func() {
				for ctx.Err() == nil {
					for _, r := range c.resumeDue(16) {
						run(r)
					}
				}
			})
			time.Sleep(400 * time.Millisecond)
		}
		if processes.Wait(); ctx.Err() != context.Canceled {
			c.t.Error("the new process never got the operation")
		}
	})
}

func TestPassedOperationGoesLast(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		r := calling("passed")
		c.passOn(c.reserve(r))
		c.reserve(calling("crashed"))
		time.Sleep(10 * time.Second)
		if got := c.resumeDue(1); len(got) != 1 || got[0].Key != "crashed" {
			c.t.Errorf("got %+v, want the operation that has crashed", got)
		}
	})
}

func TestRetryTakesAPassedOperationIfNoProcessPolls(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		r := calling("a")
		c.passOn(c.reserve(r))
		c.wantReserve(0, r, onced.CodePending)
		start := time.Now()
		r.Wait = time.Minute
		if got := c.reserve(r); got.Attempt != 2 || time.Since(start) > 10*time.Second {
			c.t.Errorf("got attempt %d after %v", got.Attempt, time.Since(start))
		}
	})
}

// movedCheckout is a named operation that pays an order. Its tenant and its order are its own.
type movedCheckout struct {
	t       *testing.T
	node    *cluster.Node
	id      onced.ID
	attempt onced.ReserveResult
	lookups int
}

func (m *movedCheckout) must(_ any, err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatalf("%s: %v", m.id.Tenant, err)
	}
}

// reserve pays the order unless status, which answers the question about it, is "".
func (m *movedCheckout) reserve(r onced.ReserveRequest, status onced.OrderStatus) (onced.ReserveResult, error) {
	if r.Timeout, r.Lease = time.Second, hour; status != "" {
		r.Pays = &onced.Payment{Order: []string{m.id.Tenant}}
	}
	result, err := m.node.Reserve(context.Background(), r)
	if q := result.Question; q != nil && !q.Order { // After an import, each further step is looked up.
		m.lookups++
		m.must(m.node.Answer(context.Background(), onced.AnswerRequest{ID: q.ID, Token: q.Token, NotExecuted: true}))
		result, err = m.node.Reserve(context.Background(), r)
	}
	if result.Question == nil {
		return result, err
	}
	r.Pays.Answer = onced.OrderAnswer{Token: result.Question.Token, Status: status}
	return m.node.Reserve(context.Background(), r)
}

func (m *movedCheckout) call(key onced.Key) (onced.ReserveResult, error) {
	return m.reserve(onced.ReserveRequest{
		ID: onced.ID{Tenant: m.id.Tenant, Key: key}, Steps: true, Operation: &onced.Call{Name: "checkout", Account: "a", Caller: "shop", Input: `{"é": 1}`},
	}, onced.OrderUnpaid)
}

func (m *movedCheckout) start() {
	m.t.Helper()
	attempt, err := m.call(m.id.Key)
	m.must(nil, err)
	m.attempt = attempt
}

// end completes a record, or reports an unknown outcome if response is nil.
func (m *movedCheckout) end(r onced.ReserveResult, response *onced.Response) {
	m.t.Helper()
	m.must(m.node.Complete(context.Background(), onced.CompleteRequest{ID: r.Record.ID, Token: r.Record.Token, Response: response, Unknown: response == nil}))
}

// step runs a step. want is "ran", "released", "replayed", or a code.
func (m *movedCheckout) step(name string, status onced.OrderStatus, want onced.Code) {
	m.t.Helper()
	id := onced.ID{Tenant: m.id.Tenant, Scope: onced.StepScope, Key: stored.StepKey(m.attempt.StepSeed, name)}
	r, err := m.reserve(onced.ReserveRequest{ID: id, Lookup: &onced.Lookup{}, Step: &onced.Step{Name: name, Key: m.id.Key, Token: m.attempt.Record.Token}}, status)
	got := onced.CodeOf(err)
	switch {
	case err != nil:
	case r.Replayed:
		got = "replayed"
	case want == "released":
		got = want
		m.must(nil, m.node.Release(context.Background(), onced.ReleaseRequest{ID: id, Token: r.Record.Token}))
	default:
		got = "ran"
		m.end(r, &onced.Response{Status: 200})
	}
	if got != want {
		m.t.Errorf("%s: the step %s: got %s (%v), want %s", m.id.Tenant, name, got, err, want)
	}
}

// export returns the operation, followed by its steps.
func (m *movedCheckout) export() []admin.Item {
	page, err := m.node.Export(context.Background(), "")
	m.must(nil, err)
	r, err := wire.DecodeImport(wire.EncodeImport(admin.ImportRequest{Items: page.Items}))
	m.must(nil, err)
	return slices.DeleteFunc(r.Items, func(i admin.Item) bool { return i.Tenant != m.id.Tenant })
}

// takeOut is like export, but also deletes the records.
func (m *movedCheckout) takeOut() []admin.Item {
	items := m.export()
	m.must(nil, m.node.Forget(context.Background(), onced.ForgetRequest{ID: m.id, Force: true}))
	return items
}

// load imports items. want is the outcome of the first.
func (m *movedCheckout) load(items []admin.Item, want admin.ImportOutcome) {
	m.t.Helper()
	if got, err := m.node.Import(context.Background(), admin.ImportRequest{Items: items}); err != nil || got[0] != want {
		m.t.Fatalf("%s: got the outcomes %v, %v, want %d first", m.id.Tenant, got, err, want)
	}
}

// resume verifies that the operation waits for an operator, and is then offered with its input.
func (m *movedCheckout) resume() {
	m.t.Helper()
	ctx := context.Background()
	if _, err := m.call(m.id.Key); onced.CodeOf(err) != onced.CodePending || onced.AsProblem(err).Advice() != onced.RetryStop {
		m.t.Fatalf("%s: a retry got %v", m.id.Tenant, err)
	}
	m.must(m.node.Resolve(ctx, onced.ResolveRequest{ID: m.id, Resume: true, Reason: "moved"}))
	time.Sleep(3 * time.Second)
	offers, err := m.node.Questions(ctx, onced.QuestionsRequest{Name: "checkout", Operations: true, Tenant: m.id.Tenant, Caller: "shop"})
	if q := offers.Questions; len(q) != 1 || q[0].Input != `{"é": 1}` || q[0].Account != "a" {
		m.t.Fatalf("%s: got the offers %+v, %v", m.id.Tenant, q, err)
	}
	m.attempt, err = m.reserve(onced.ReserveRequest{ID: m.id, Steps: true, Operation: &onced.Call{Name: "checkout", Resume: offers.Questions[0].Token}}, "")
	m.must(nil, err)
}

func (m *movedCheckout) move() {
	m.t.Helper()
	items := m.takeOut()
	m.load(items, admin.ImportAdded)
	m.load(items, admin.ImportPresent)
	if diff := cmp.Diff(items[0].Operation.Steps, m.export()[0].Operation.Steps); diff != "" {
		m.t.Errorf("%s: the steps have changed:\n%s", m.id.Tenant, diff)
	}
	m.resume()
}

// moves continue an operation whose step stock is done.
var moves = map[string]func(m *movedCheckout){
	"same-path": func(m *movedCheckout) {
		m.step("card", onced.OrderUnpaid, "released")
		m.step("wallet", onced.OrderUnpaid, "ran")
		m.step("order", "", "released")
		m.move()
		m.step("stock", "", "replayed")
		m.step("card", onced.OrderUnpaid, "step_not_executed")
		m.step("wallet", onced.OrderUnpaid, "replayed")
		m.step("voucher", onced.OrderUnpaid, onced.CodeInvalidRequest)
		m.step("order", "", "ran")
		if m.lookups != 2 {
			m.t.Errorf("got %d lookups, want one for each step without a record", m.lookups)
		}
		m.end(m.attempt, &onced.Response{Status: 200})
		if m.export()[0].Operation.Input != "" {
			m.t.Error("the export of a completed operation has its input")
		}
	},
	"canceled": func(m *movedCheckout) {
		m.end(m.attempt, nil)
		m.start()
		m.step("card", onced.OrderPaid, onced.CodePaymentCanceled)
		m.move()
		m.step("card", onced.OrderUnpaid, onced.CodePaymentCanceled)
	},
	"replaced": func(m *movedCheckout) {
		m.end(m.attempt, nil)
		_, _ = m.call("another")
		m.move()
		m.step("card", onced.OrderUnpaid, onced.CodePaymentCanceled)
	},
	"step-missing": func(m *movedCheckout) {
		m.load(m.takeOut()[:1], admin.ImportAdded)
		m.resume()
		m.step("stock", "", onced.CodeOutcomeUnknown)
	},
	"step-first": func(m *movedCheckout) {
		items := m.takeOut()
		slices.Reverse(items)
		m.load(items, admin.ImportAdded)
		m.resume()
		m.step("stock", "", "replayed")
	},
	"several-exports": func(m *movedCheckout) {
		first := m.export()
		m.load(first, admin.ImportPresent)
		m.step("card", onced.OrderUnpaid, "ran")
		second := m.export()
		m.step("order", "", "ran")
		third := m.export()
		m.end(m.attempt, &onced.Response{Status: 200})
		completed := m.takeOut()
		m.load(first, admin.ImportAdded)
		m.load(second, admin.ImportUpdated)
		m.load(first, admin.ImportPresent)
		m.resume()
		m.load(second, admin.ImportPresent)
		m.load(third, admin.ImportConflict)
		m.load(completed, admin.ImportConflict)
		m.step("card", onced.OrderUnpaid, "replayed")
	},
	"invalid": func(m *movedCheckout) {
		line := string(wire.EncodeItem(m.export()[0]))
		for _, c := range [][3]string{
			{`: 1}`, `: 2}`, "fingerprint"}, {`: 1}`, `: 1`, "not valid JSON"}, {`"account":"a"`, `"account":""`, "account"},
			{`"unknown"`, `"completed"`, "unknown record"}, {`"steps":["stock"`, `"steps":["stok"`, "can only name"},
			{`"steps":[`, `"steps":["stock",`, "twice"}, {`"steps"`, `"canceled":"yes","steps"`, "canceled_by_age"},
		} {
			item, _, err := wire.DecodeLine([]byte(strings.Replace(line, c[0], c[1], 1)))
			m.must(nil, err)
			if err := item.Validate(); err == nil || !strings.Contains(err.Error(), c[2]) {
				m.t.Errorf("with %s: got %v, want %q", c[1], err, c[2])
			}
		}
	},
}

func TestExportNamed(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		for name, test := range moves {
			m := &movedCheckout{t: t, node: c.nodes[0], id: onced.ID{Tenant: name, Key: "k"}}
			m.start()
			m.step("stock", "", "ran")
			test(m)
		}
	})
}

// TestStatusCountsNamed follows an operation that keeps failing, and then has no process.
func TestStatusCountsNamed(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		m := &movedCheckout{t: t, node: c.nodes[0], id: id("k")}
		m.start()
		want := admin.UnknownKeys{Route: "checkout", Count: 1, Unfinished: 1, Resuming: 1, Since: m.attempt.Record.CreatedAt}
		check := func(wait time.Duration) {
			t.Helper()
			time.Sleep(wait)
			if diff := cmp.Diff([]admin.UnknownKeys{want}, m.node.LocalStatus().UnknownKeys); diff != "" {
				t.Errorf("-want +got:\n%s", diff)
			}
		}
		m.end(m.attempt, nil)
		time.Sleep(5 * time.Second)
		offers, err := m.node.Questions(context.Background(), onced.QuestionsRequest{Name: "checkout", Operations: true, Tenant: m.id.Tenant, Caller: "shop"})
		m.must(nil, err)
		m.attempt, err = m.reserve(onced.ReserveRequest{ID: m.id, Steps: true, Operation: &onced.Call{Name: "checkout", Resume: offers.Questions[0].Token}}, "")
		m.must(nil, err)
		check(15 * time.Second)
		m.end(m.attempt, nil)
		check(15 * time.Second)
		want.Resuming, want.Stopped, want.StopReason = 0, 1, onced.StoppedUnclaimed
		check(70 * time.Second)
	})
}

package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/lab/memnet"
)

// TestEndOfWrite checks what ends a write that cannot reach a majority.
func TestEndOfWrite(t *testing.T) {
	const timeout = 5 * time.Second
	for name, tc := range map[string]struct {
		deadline, failAfter, want time.Duration
		detail                    string
	}{
		"the caller's deadline": {deadline: time.Second, want: time.Second},
		"the request timeout":   {deadline: time.Hour, want: timeout},
		"a failure of the node": {deadline: timeout, failAfter: time.Second, want: time.Second, detail: "this node has stopped"},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(c *cluster.Config) { c.RequestTimeout = timeout }, func(c *virtualCluster) {
				follower := c.follower()
				c.cutOff(follower)
				n := c.nodes[follower]
				if tc.failAfter > 0 {
					time.AfterFunc(tc.failAfter, func() { n.Fail(errors.New("the disk is broken")) })
				}
				ctx, cancel := context.WithTimeout(context.Background(), tc.deadline)
				defer cancel()
				start := time.Now()
				_, err := n.Complete(ctx, onced.CompleteRequest{ID: id("k"), Token: 1, Unknown: true})
				if took := time.Since(start); took < tc.want || took > tc.want+250*time.Millisecond {
					c.t.Errorf("the write ended after %v, want %v", took, tc.want)
				}
				if codeOf(err) != onced.CodeUnavailable || !strings.Contains(err.Error(), tc.detail) {
					c.t.Errorf("got the error %v, want unavailable with %q", err, tc.detail)
				}
			})
		})
	}
}

func TestLongOutageRefusesOnlyNewKeys(t *testing.T) {
	const timeout = 10 * time.Second
	inVirtualTime(t, func(c *cluster.Config) { c.RequestTimeout = timeout }, func(c *virtualCluster) {
		t, leader := c.t, c.leader()
		n := c.nodes[(leader+1)%3]
		reserve := func(r onced.ReserveRequest) func() error {
			return func() error {
				_, err := n.Reserve(t.Context(), r)
				return err
			}
		}
		set := func(key string, conditions redistable.ValueConditions) func() error {
			return func() error {
				writes := []redistable.ValueWrite{{Key: key, Action: redistable.SetValue, If: conditions}}
				_, err := n.WriteValues(t.Context(), redistable.WriteValuesRequest{Tenant: "t", Scope: "0", Writes: writes})
				return err
			}
		}
		store := func(id onced.ID) func() error {
			return func() error {
				item := admin.Item{ID: id, State: onced.StateCompleted, Response: &onced.Response{Status: 200}, ExpiresAt: onced.InstantOf(time.Now().Add(time.Hour))}
				_, err := n.Import(t.Context(), admin.ImportRequest{Items: []admin.Item{item}})
				return err
			}
		}
		running := onced.ReserveRequest{ID: id("running"), Owner: "o", Lease: time.Minute, Steps: true, Timeout: time.Minute}
		held, err := n.Reserve(t.Context(), running)
		c.must(err)
		c.must(set("locked", redistable.IfAbsent)())
		time.Sleep(time.Second) // The follower applies the entries.
		c.cutOff((leader + 2) % 3)
		c.cutOff(leader)

		time.Sleep(timeout - time.Second)
		var waiting sync.WaitGroup
		await := func(name string, call func() error) {
			waiting.Go(func() {
				if err := call(); err != nil {
					t.Errorf("%s did not wait for the majority: %v", name, err)
				}
			})
		}
		await("a new key within the timeout", reserve(onced.ReserveRequest{ID: id("early")}))

		time.Sleep(3 * time.Second)
		for name, call := range map[string]func() error{
			"a new key":               reserve(onced.ReserveRequest{ID: id("new"), Wait: 30 * time.Second}),
			"a payment without a key": reserve(onced.ReserveRequest{ID: stored.NoteID(stored.KeylessNote, id("new"))}),
			"an import":               store(id("imported")),
			"a new lock":              set("new", redistable.IfAbsent),
		} {
			began := time.Now()
			if err := call(); err == nil || onced.AsProblem(err).Refused != "no_leader" || time.Since(began) > 0 {
				t.Errorf("%s: got %v after %v, want a refusal at once", name, err, time.Since(began))
			}
		}
		await("a repeated reserve", reserve(running))
		await("a step", reserve(onced.ReserveRequest{
			ID:      onced.ID{Tenant: running.Tenant, Scope: onced.StepScope, Key: stored.StepKey(held.StepSeed, "charge")},
			Step:    &onced.Step{Name: "charge", Key: running.Key, Scope: running.Scope, Token: held.Record.Token},
			Timeout: time.Second,
		}))
		await("a holder's redirect", reserve(onced.ReserveRequest{ID: stored.NoteID(stored.RedirectNote, running.ID)}))
		await("a notification", store(stored.NoteID("event", running.ID)))
		await("a repeated lock", set("locked", redistable.IfAbsent))
		await("a result beside its lock", set("result", 0))
		time.Sleep(time.Second)

		c.net.Heal()
		time.Sleep(2 * time.Second)
		c.must(reserve(onced.ReserveRequest{ID: id("new")})())
		waiting.Wait()
	})
}

var importOne = admin.ImportRequest{Items: []admin.Item{
	{ID: onced.ID{Tenant: "acme", Key: "old"}, State: onced.StateCompleted, Response: &onced.Response{Status: 201}},
}}

// TestFirstRetryUsesLog uses the empty fingerprint, because a node could mistake it for that of the imported record.
func TestFirstRetryUsesLog(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx, id := c.t.Context(), importOne.Items[0].ID
		if _, err := c.nodes[0].Import(ctx, importOne); err != nil {
			c.t.Fatal(err)
		}
		time.Sleep(5 * time.Second) // until all nodes have the record
		if r, err := c.nodes[1].Reserve(ctx, onced.ReserveRequest{ID: id}); !r.Replayed {
			c.t.Fatalf("got %+v, %v, want a replay", r, err)
		}
		if _, err := c.nodes[2].Reserve(ctx, onced.ReserveRequest{ID: id, Fingerprint: "other"}); onced.CodeOf(err) != onced.CodeConflict {
			c.t.Errorf("got %v, want a conflict", err)
		}
	})
}

func TestExportOfRunningOperation(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx, n := c.t.Context(), c.nodes[0]
		for _, scope := range []string{"", protect.InternalScope} {
			if _, err := n.Reserve(ctx, onced.ReserveRequest{ID: onced.ID{Tenant: "acme", Scope: scope, Key: "running"}}); err != nil {
				c.t.Fatal(err)
			}
		}
		page, err := n.Export(ctx, "")
		if err != nil || len(page.Items) != 1 || page.Items[0].State != onced.StateUnknown || page.Items[0].Scope != "" {
			c.t.Errorf("exporting: got %+v, %v, want the running operation as unknown, and no lock of a gateway", page, err)
		}
	})
}

// writePair reserves and completes a key with a response of 300 bytes.
func writePair(n *cluster.Node, key string) error {
	reserved, err := n.Reserve(context.Background(), onced.ReserveRequest{ID: id(key), Fingerprint: "f"})
	if err != nil {
		return err
	}
	_, err = n.Complete(context.Background(), onced.CompleteRequest{ID: id(key), Token: reserved.Record.Token, Response: response(string(make([]byte, 300)))})
	return err
}

// TestMessagesPerPair limits the number of messages between the nodes for a pair of reserve and
// complete. Each of its two log entries needs one message to each follower. A follower also sends
// the commands that it receives to the leader.
func TestMessagesPerPair(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		var messages atomic.Int64
		c.net.SetHook(func(memnet.Message) memnet.Fault {
			messages.Add(1)
			return memnet.Fault{}
		})
		for name, tc := range map[string]struct {
			node int
			most float64
		}{
			"leader":   {c.leader(), 4.2},
			"follower": {c.follower(), 6.2},
		} {
			const pairs = 100
			before := messages.Load()
			for i := range pairs {
				if err := writePair(c.nodes[tc.node], fmt.Sprintf("%s-%d", name, i)); err != nil {
					t.Fatal(err)
				}
			}
			got := float64(messages.Load()-before) / pairs
			t.Logf("%s: %.2f messages for each pair", name, got)
			if got > tc.most {
				t.Errorf("%s: got %.2f messages for each pair, want at most %.1f", name, got, tc.most)
			}
		}
	})
}

// BenchmarkPairs measures pairs of reserve and complete on three nodes.
func BenchmarkPairs(b *testing.B) {
	for _, callers := range []int{1, 64} {
		b.Run(fmt.Sprintf("callers=%d", callers), func(b *testing.B) {
			c := startCluster(b, 3, nil)
			var next atomic.Int64
			b.SetParallelism(max(1, callers/2))
			b.ResetTimer()
			b.RunParallel(func(pb *testing.PB) {
				node := c.nodes[next.Add(1)%3]
				for pb.Next() {
					if err := writePair(node, fmt.Sprintf("k%d", next.Add(1))); err != nil {
						b.Error(err)
						return
					}
				}
			})
		})
	}
}

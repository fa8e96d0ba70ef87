package cluster_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// paying returns a reserve with pays and proof.
func paying(key, order string) onced.ReserveRequest {
	return onced.ReserveRequest{ID: id(key), Lease: 5 * time.Second, Timeout: 10 * time.Second, Pays: &onced.Payment{Order: []string{order}, Proof: true}}
}

// wantPayment reserves a key with a lookup that always says status. It returns the reservation and the number of lookups.
func (c *virtualCluster) wantPayment(r onced.ReserveRequest, status onced.OrderStatus, want onced.Code) (_ onced.Record, lookups int) {
	c.t.Helper()
	o := protect.Operation{Keeper: c.nodes[(c.leader()+1)%3], Request: r, Timeout: 10 * time.Second, Log: testLogger(c.t)}
	o.LookUpOrder = func(context.Context) (onced.OrderStatus, error) { lookups++; return status, nil }
	granted, err := o.Reserve(c.t.Context(), r.Wait)
	if onced.CodeOf(err) != want {
		c.t.Fatalf("reserving %s: got %v, want %q", r.Key, err, want)
	}
	return granted.Record, lookups
}

// TestPaymentWaitsForItsTimeLimit lets a holder crash, and retries with a wait.
func TestPaymentWaitsForItsTimeLimit(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		c.wantPayment(paying("a", "7"), onced.OrderUnpaid, "")
		for _, key := range []string{"a", "b"} {
			r, start := paying(key, "7"), time.Now()
			r.Wait = time.Minute
			_, lookups := c.wantPayment(r, onced.OrderUnpaid, "")
			if took := time.Since(start); took < 11*time.Second || took > 15*time.Second || lookups > 10 {
				c.t.Errorf("%s ran after %v and %d lookups, want soon after 11s, with at most one lookup a second", key, took, lookups)
			}
		}
	})
}

// TestOrderStatusSurvivesAnExport also verifies that no node replays a key that the answer paid has settled.
func TestOrderStatusSurvivesAnExport(t *testing.T) {
	var exported admin.ExportResult
	check := func(c *virtualCluster) {
		time.Sleep(5 * time.Second) // Each node has the records.
		for i := range c.nodes {
			c.wantReserve(i, paying("settled", "1"), onced.CodeGuardDone)
		}
		c.wantPayment(paying("new", "2"), onced.OrderUnpaid, "")
	}
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		c.wantPayment(paying("settled", "1"), onced.OrderUnpaid, "")
		time.Sleep(6 * time.Second)
		c.wantPayment(paying("other", "1"), onced.OrderPaid, onced.CodeGuardDone)
		failed, _ := c.wantPayment(paying("failed", "2"), onced.OrderUnpaid, "")
		c.complete(failed, 200)
		declined, _ := c.wantPayment(paying("declined", "2"), onced.OrderFailed, "")
		c.complete(declined, 402)
		exported, _ = c.nodes[0].Export(c.t.Context(), "")
		check(c)
	})
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		c.wantPayment(paying("first", "3"), onced.OrderUnpaid, "") // It waits for the feature level.
		if outcomes, err := c.nodes[c.leader()].Import(c.t.Context(), admin.ImportRequest{Items: exported.Items}); err != nil || len(outcomes) != 3 {
			c.t.Fatal(outcomes, err)
		}
		check(c)
	})
}

func TestLogExplainsBlockedOrders(t *testing.T) {
	log := &logBuffer{}
	inVirtualTime(t, func(cfg *cluster.Config) {
		slowHeartbeats(cfg)
		cfg.Logger = slog.New(slog.NewTextHandler(log, nil))
	}, func(c *virtualCluster) {
		paid, _ := c.wantPayment(paying("a", "secret-7"), onced.OrderUnpaid, "")
		c.complete(paid, 201)
		other := paying("b", "secret-7")
		other.Tenant = "other-shop"
		c.wantPayment(other, onced.OrderUnpaid, onced.CodeGuardDone)

		r := payment("c", "secret-8")
		r.Steps = true
		op := c.reserve(r)
		step := onced.ID{Tenant: r.Tenant, Scope: onced.StepScope, Key: stored.StepKey(stored.StepSeed(r.ID, r.Fingerprint), "stock")}
		held, _ := c.wantPayment(onced.ReserveRequest{Lease: time.Minute, ID: step, Step: &onced.Step{Name: "stock", Key: r.Key, Scope: r.Scope, Token: op.Token}}, "", "")
		c.complete(held, 200)
		c.complete(op, 402)
	})
	for text, want := range map[string]int{`reason="a decline was probably`: 1, "add the shop to pays.order": 1, "its steps keep blocking": 1, "secret-": 0} {
		if got := strings.Count(log.String(), text); got != want {
			t.Errorf("the log has %q %d times, want %d:\n%s", text, got, want, log)
		}
	}
}

// waitAfterPending answers the question about an order with pending, and then waits. The channel receives the time at which
// that reserve has returned.
func (c *virtualCluster) waitAfterPending(r onced.ReserveRequest) <-chan time.Time {
	c.t.Helper()
	asked, err := c.nodes[0].Reserve(c.t.Context(), r)
	if asked.Question == nil {
		c.t.Fatalf("got no question: %v", err)
	}
	pays := *r.Pays
	pays.Answer = onced.OrderAnswer{Token: asked.Question.Token, Status: onced.OrderPending}
	r.Pays, r.Wait = &pays, time.Minute
	returned := make(chan time.Time, 1)
	go func() {
		_, _ = c.nodes[0].Reserve(c.t.Context(), r)
		returned <- time.Now()
	}()
	time.Sleep(200 * time.Millisecond)
	return returned
}

func (c *virtualCluster) wantWoken(returned <-chan time.Time, by string, end func() error) {
	c.t.Helper()
	began := time.Now()
	if err := end(); err != nil {
		c.t.Fatalf("%s: %v", by, err)
	}
	ended := time.Now()
	if woken := <-returned; woken.Before(began) || woken.Sub(ended) > 200*time.Millisecond {
		c.t.Errorf("the waiter returned %s after %s", woken.Sub(ended), by)
	}
}

// TestWaiterWakesAfterItsAnswer ends an attempt that has overtaken a waiter, with the same key or with another one.
func TestWaiterWakesAfterItsAnswer(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx, n := c.t.Context(), c.nodes[1]
		done := &onced.Response{Status: 201}
		for name, end := range map[string]func(onced.Record) error{
			"complete": func(r onced.Record) error {
				_, err := n.Complete(ctx, onced.CompleteRequest{ID: r.ID, Token: r.Token, Response: done})
				return err
			},
			"unknown": func(r onced.Record) error {
				_, err := n.Complete(ctx, onced.CompleteRequest{ID: r.ID, Token: r.Token, Unknown: true})
				return err
			},
			"release": func(r onced.Record) error { return n.Release(ctx, onced.ReleaseRequest{ID: r.ID, Token: r.Token}) },
			"resolve": func(r onced.Record) error {
				_, err := n.Resolve(ctx, onced.ResolveRequest{ID: r.ID, Response: done, Force: true})
				return err
			},
			"delete": func(r onced.Record) error { return n.Forget(ctx, onced.ForgetRequest{ID: r.ID, Force: true}) },
		} {
			for _, suffix := range []string{"", "-other"} {
				order := name + suffix
				returned := c.waitAfterPending(paying(order, order))
				holder := paying(order+suffix, order)
				holder.Lease = 30 * time.Second
				held, _ := c.wantPayment(holder, onced.OrderUnpaid, "")
				time.Sleep(2300 * time.Millisecond)
				c.wantWoken(returned, order, func() error { return end(held) })
			}
		}

		c.wantWoken(c.waitAfterPending(paying("imported", "imported")), "an import", func() error {
			item := admin.Item{ID: id("imported"), State: onced.StateCompleted, Response: done}
			_, err := n.Import(ctx, admin.ImportRequest{Items: []admin.Item{item}})
			return err
		})

		r := paying("found", "found")
		r.Lookup = &onced.Lookup{}
		held, _ := c.wantPayment(r, onced.OrderUnpaid, "")
		if _, err := n.Complete(ctx, onced.CompleteRequest{ID: r.ID, Token: held.Token, Unknown: true}); err != nil {
			c.t.Fatal(err)
		}
		asked, err := n.Reserve(ctx, r)
		if asked.Question == nil {
			c.t.Fatalf("got no question: %v", err)
		}
		c.wantWoken(c.waitAfterPending(paying("behind", "found")), "the answer of a lookup", func() error {
			_, err := n.Answer(ctx, onced.AnswerRequest{ID: r.ID, Token: asked.Question.Token, Response: done})
			return err
		})
	})
}

func TestAnswerDoesNotWakeItsOwnWaiter(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		returned := c.waitAfterPending(paying("k", "7"))
		began := time.Now()
		if took := (<-returned).Sub(began); took < time.Second/2 {
			c.t.Errorf("the next question came after %s, want a pause", took)
		}
	})
}

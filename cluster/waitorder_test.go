package cluster_test

import (
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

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

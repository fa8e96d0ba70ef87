package cluster_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
)

// payment returns a reserve with once_per.
func payment(key, order string) onced.ReserveRequest {
	return onced.ReserveRequest{ID: id(key), Fingerprint: "f", Route: "POST /pay", Subject: &onced.Subject{
		Labels: map[string]string{"order": order}, OncePer: onced.Guard{Label: "order"},
	}}
}

func (c *virtualCluster) wantReserve(node int, r onced.ReserveRequest, want onced.Code) {
	c.t.Helper()
	_, err := c.nodes[node].Reserve(c.t.Context(), r)
	if onced.CodeOf(err) != want || want.IsGuard() && onced.AsProblem(err).Record != nil {
		c.t.Errorf("reserving %s: got %v, want %q without a record", r.Key, err, want)
	}
}

func (c *virtualCluster) complete(r onced.Record, status int) {
	c.t.Helper()
	response := &onced.Response{Status: status, Body: []byte(largeResult)}
	if _, err := c.nodes[0].Complete(c.t.Context(), onced.CompleteRequest{ID: r.ID, Token: r.Token, Response: response}); err != nil {
		c.t.Error(err)
	}
}

// TestGuardFollowsItsRecord follows an order through the real table, with restarts, an allowance, and its expiration.
func TestGuardFollowsItsRecord(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx := c.t.Context()
		pay := func(key string, status int) {
			r := payment(key, "A-1")
			r.Retention, r.Tombstone = time.Minute, time.Minute
			c.complete(c.reserve(r), status)
		}
		pay("c", 402)
		pay("b", 201)
		c.wantReserve(1, payment("b", "A-2"), onced.CodeConflict)
		for i := range c.nodes {
			c.restart(i)
		}
		c.waitReady()
		time.Sleep(time.Minute)
		c.wantReserve(2, payment("a", "A-1"), onced.CodeGuardDone)
		if _, err := c.nodes[1].Allow(ctx, onced.AllowRequest{ID: id("b"), Who: "ann", Reason: "refunded"}); err != nil {
			c.t.Fatal(err)
		}
		pay("a", 201)
		c.wantReserve(2, payment("d", "A-1"), onced.CodeGuardDone)

		page, err := c.nodes[2].List(ctx, onced.ListRequest{AllTenants: true, Label: "order", LabelValue: "A-1"})
		if err != nil || len(page.Records) != 3 {
			c.t.Fatalf("got %+v, %v, want three records", page, err)
		}
		if a, b := page.Records[0], page.Records[1]; *a.Repeats != (onced.Repeat{Of: id("b"), Cause: onced.RepeatAllowed}) || b.Repeats.Cause != onced.RepeatAfterDecline {
			c.t.Errorf("got the repeats %+v and %+v", a.Repeats, b.Repeats)
		}
		if page, err := c.nodes[2].List(ctx, onced.ListRequest{AllTenants: true, Label: "user", LabelValue: "A-1"}); err != nil || len(page.Records) != 0 {
			c.t.Errorf("another label: got %+v, %v", page, err)
		}
		if h, err := c.nodes[0].KeyHistory(ctx, id("b")); err != nil || len(h.Decisions) != 1 || h.Decisions[0].Action != admin.DecisionAllowed {
			c.t.Errorf("got the history %+v, %v", h, err)
		}
		time.Sleep(2*time.Minute + time.Second)
		c.wantReserve(1, payment("d", "A-1"), "")
	})
}

func TestUUIDIsFoundInAnyCase(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		const order = "F81D4FAE-7DEC-41D0-A765-00A0C91E6BF6"
		c.reserve(payment("a", order))
		for _, value := range []string{order, strings.ToLower(order)} {
			if page, err := c.nodes[1].List(c.t.Context(), onced.ListRequest{Tenant: "t", LabelValue: value}); err != nil || len(page.Records) != 1 {
				c.t.Errorf("%s: got %+v, %v, want the record", value, page, err)
			}
		}
	})
}

// TestRequestsWaitForTheirTurn sends refunds at once. Each must start as soon as the previous one has ended. They go to the
// leader, because an idle follower learns of that only with the next heartbeat.
func TestRequestsWaitForTheirTurn(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		const count, work = 9, 300 * time.Millisecond
		var running atomic.Int32
		var refunds sync.WaitGroup
		leader, start := c.nodes[c.leader()], time.Now()
		for i := range count {
			refunds.Go(func() {
				r := payment(fmt.Sprint(i), "A-1")
				r.Wait, r.Subject.OncePer, r.Subject.OneAtATime = time.Minute, onced.Guard{}, r.Subject.OncePer
				granted, err := leader.Reserve(c.t.Context(), r)
				if others := running.Add(1) - 1; err != nil || others != 0 {
					c.t.Errorf("refund %d: got %v while %d others run", i, err, others)
				}
				time.Sleep(work)
				running.Add(-1)
				c.complete(granted.Record, 201)
			})
		}
		refunds.Wait()
		if took := time.Since(start); took > (count+1)*work {
			c.t.Errorf("the refunds took %v of virtual time, so they were not woken", took)
		}
	})
}

// TestWaitEndsWithTheAdvice lets the other key's lease end during a wait.
func TestWaitEndsWithTheAdvice(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		first, second := payment("a", "A-1"), payment("b", "A-1")
		first.Lease, second.Wait = time.Second, 40*time.Second
		c.reserve(first)
		start := time.Now()
		c.wantReserve(1, second, onced.CodeGuardUnknown)
		c.wantReserve(1, second, onced.CodeGuardUnknown)
		if took := time.Since(start); took < time.Minute || took > 65*time.Second {
			c.t.Errorf("the waits took %v, want until the advice is stop, a minute after the lease", took)
		}
	})
}

// TestGuardsSurviveAnExport imports a paid, a declined, an allowed, and a running order.
func TestGuardsSurviveAnExport(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx, n := c.t.Context(), c.nodes[0]
		want := map[string]onced.Code{"paid": onced.CodeGuardDone, "declined": "", "allowed": "", "running": onced.CodeGuardUnknown}
		c.complete(c.reserve(payment("paid", "paid")), 201)
		c.complete(c.reserve(payment("declined", "declined")), 402)
		c.complete(c.reserve(payment("allowed", "allowed")), 201)
		c.reserve(payment("running", "running"))
		if _, err := n.Allow(ctx, onced.AllowRequest{ID: id("allowed"), Reason: "r"}); err != nil {
			c.t.Fatal(err)
		}
		exported, err := n.Export(ctx, "")
		if err != nil || len(exported.Items) != len(want) {
			c.t.Fatalf("got %+v, %v, want only the records", exported, err)
		}
		for i := range exported.Items {
			exported.Items[i].Tenant = "imported"
		}
		if _, err := n.Import(ctx, admin.ImportRequest{Items: exported.Items}); err != nil {
			c.t.Fatal(err)
		}
		for order, code := range want {
			r := payment("new "+order, order)
			r.Tenant = "imported"
			c.wantReserve(1, r, code)
		}
	})
}

// TestOldGatewayIsReported sends reserves without a digest, as the gateways of fafb2f4 do.
func TestOldGatewayIsReported(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx := c.t.Context()
		c.complete(c.reserve(payment("first", "A-1")), 201) // The cluster now has the level of guards.
		claim := func(name, setting string) routelist.RouteClaim {
			settings := []routelist.RouteSetting{{Name: setting, Value: "order"}}
			return routelist.RouteClaim{Route: routelist.Route{Name: name, Match: name, Settings: settings}, Purpose: routelist.ClaimUse}
		}
		claims := []routelist.RouteClaim{
			claim("POST /orders/{}/pay", routelist.SettingOncePer), claim("POST,PATCH /pay/*", routelist.SettingPays), claim("POST /refund", "scope"),
		}
		reported := func() bool {
			s := c.nodes[0].Status(ctx)
			s.Assess(time.Now())
			return s.Health == admin.Degraded && s.Members[0].Reports(admin.FindingOldGateway)
		}
		for i, step := range []struct {
			request string
			want    bool
		}{
			{"POST http://shop/refund", false},
			{"POST http://shop/orders/7", false},
			{"PUT http://shop/orders/7/pay", false},
			{"POST /orders/7/pay", false}, // from middleware
			{"POST https://shop/Orders/7/pay/ (X-Forwarded-Host: a)", true},
			{"PATCH http://shop/pay/a/b", true},
		} {
			if _, err := c.nodes[0].Routes().ClaimRoutes(ctx, claims); err != nil {
				c.t.Fatal(err)
			}
			r := onced.ReserveRequest{ID: id(fmt.Sprint(i)), Fingerprint: "f", Route: "POST /*", Request: step.request, Timeout: time.Second}
			c.complete(c.reserve(r), 201)
			if got := reported(); got != step.want {
				c.t.Errorf("%s: reported is %t", step.request, got)
			}
			if step.want {
				if time.Sleep(5*time.Minute + time.Second); reported() {
					c.t.Errorf("%s: the finding does not end", step.request)
				}
			}
		}
	})
}

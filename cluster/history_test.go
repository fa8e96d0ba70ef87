package cluster_test

import (
	"context"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
)

// TestDecisions verifies that all nodes have the same decisions, newest first, also after a restart and after the record
// is gone, and that calls that are refused or change nothing add none.
func TestDecisions(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx := context.Background()
		pay := onced.ReserveRequest{Route: "POST /pay", Request: "POST http://x/pay", Lease: time.Second}
		for _, key := range []string{"a", "b", "c"} {
			pay.ID = id(key)
			c.reserve(pay)
		}
		time.Sleep(time.Minute)
		operator := c.nodes[1]
		if _, err := operator.Resolve(ctx, onced.ResolveRequest{ID: id("a"), Response: response("x"), Who: "alice", Reason: "found"}); err != nil {
			t.Fatal(err)
		}
		for _, want := range []onced.Code{"", onced.CodeKeyNotFound} {
			if _, err := operator.Resolve(ctx, onced.ResolveRequest{ID: id("b"), Who: "bob", Reason: "lost"}); codeOf(err) != want {
				t.Errorf("got %v, want %q", err, want)
			}
		}
		if err := operator.Forget(ctx, onced.ForgetRequest{ID: id("c"), Who: "bob"}); codeOf(err) != onced.CodeOutcomeUnknown {
			t.Errorf("got %v, want outcome_unknown", err)
		}
		if err := operator.Forget(ctx, onced.ForgetRequest{ID: id("a"), Who: "carol", Reason: "test"}); err != nil {
			t.Fatal(err)
		}
		marker := redistable.ValueWrite{Key: "idem: 1", Action: redistable.SetValue, Data: []byte("?"), LeaseMs: 1000}
		if _, err := operator.WriteValues(ctx, redistable.WriteValuesRequest{Tenant: "u", Scope: "0", Writes: []redistable.ValueWrite{marker}}); err != nil {
			t.Fatal(err)
		}
		markers, err := operator.ListMarkers(ctx, onced.ListRequest{Tenant: "u"})
		if err != nil || len(markers.Records) != 1 {
			t.Fatalf("got the markers %+v, %v", markers, err)
		}
		settle := redistable.ResolveMarkerRequest{ID: markers.Records[0].ID, Token: markers.Records[0].Token, Who: "dave", Reason: "died"}
		for _, want := range []onced.Code{"", onced.CodeKeyNotFound} {
			if err := operator.ResolveMarker(ctx, settle); codeOf(err) != want {
				t.Errorf("got %v, want %q", err, want)
			}
		}

		all := []admin.Decision{
			{ID: settle.ID, Who: "dave", Action: "released", Reason: "died", Route: "redis", Attempt: 1},
			{ID: id("a"), Who: "carol", Action: "deleted", Reason: "test", Route: "POST /pay", Request: "POST http://x/pay", Attempt: 1},
			{ID: id("b"), Who: "bob", Action: "released", Reason: "lost", Route: "POST /pay", Request: "POST http://x/pay", Attempt: 1},
			{ID: id("a"), Who: "alice", Action: "completed", Reason: "found", Route: "POST /pay", Request: "POST http://x/pay", Attempt: 1},
		}
		list := func(i int, r admin.ListDecisionsRequest) (got []admin.Decision) {
			for r.Limit = 2; ; {
				page, err := c.nodes[i].ListDecisions(ctx, r)
				if err != nil || len(page.Decisions) > r.Limit {
					t.Fatalf("n%d: got %+v, %v", i+1, page, err)
				}
				got = append(got, page.Decisions...)
				if r.Cursor = page.NextCursor; r.Cursor == "" {
					return got
				}
			}
		}
		compare := func(what string, want, got []admin.Decision) {
			t.Helper()
			if diff := cmp.Diff(want, got, cmpopts.EquateEmpty(), cmpopts.IgnoreFields(admin.Decision{}, "At")); diff != "" {
				t.Errorf("%s (-want +got):\n%s", what, diff)
			}
		}
		c.restart(0)
		for i, n := range c.nodes {
			compare("all tenants", all, list(i, admin.ListDecisionsRequest{AllTenants: true}))
			compare("one tenant", all[1:], list(i, admin.ListDecisionsRequest{Tenant: "t"}))
			history, err := n.KeyHistory(ctx, id("a"))
			if err != nil {
				t.Fatal(err)
			}
			compare("one key", []admin.Decision{all[1], all[3]}, history.Decisions)
			if age := time.Since(history.Decisions[0].At.Time()); age < 0 || age > time.Minute {
				t.Errorf("the decision is %v old", age)
			}
		}
		for _, r := range []admin.ListDecisionsRequest{{}, {Tenant: "t", AllTenants: true}, {Tenant: "t", Cursor: "x"}, {Tenant: "t", Limit: -1}} {
			if _, err := operator.ListDecisions(ctx, r); codeOf(err) != onced.CodeInvalidRequest {
				t.Errorf("%+v: got %v, want invalid_request", r, err)
			}
		}
	})
}

// TestReplays verifies that the nodes add up their replays, and say if one of them does not respond.
func TestReplays(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx, key := context.Background(), id("k")
		start := onced.InstantOf(time.Now())
		reserved := c.reserve(onced.ReserveRequest{ID: key})
		c.checkComplete("k", reserved.Token, "")
		time.Sleep(time.Minute)
		for i := range c.nodes {
			for range i + 1 {
				c.checkReserve(i, "k", "replayed")
			}
		}
		check := func(i int, want admin.Replays) {
			t.Helper()
			history, err := c.nodes[i].KeyHistory(ctx, key)
			if err != nil {
				t.Fatal(err)
			}
			got := history.Replays
			if got.Since > start {
				t.Errorf("counting began at %v, after %v", got.Since, start)
			}
			if got.Since = 0; got != want {
				t.Errorf("n%d: got %+v, want %+v", i+1, got, want)
			}
		}
		now := onced.InstantOf(time.Now())
		for i := range c.nodes {
			check(i, admin.Replays{Count: 6, LastAt: now, Complete: true})
		}
		c.cutOff(2)
		check(0, admin.Replays{Count: 3, LastAt: now})
	})
}

// TestListByDigest finds the record that a log line means.
func TestListByDigest(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		for _, key := range []string{"a", "b", "c"} {
			c.reserve(onced.ReserveRequest{ID: id(key)})
		}
		digest := id("b").Digest()
		for _, tc := range []struct {
			request onced.ListRequest
			want    int
		}{
			{onced.ListRequest{Tenant: "t", Digest: digest}, 1},
			{onced.ListRequest{AllTenants: true, State: onced.StateInProgress, Digest: digest}, 1},
			{onced.ListRequest{Tenant: "t", State: onced.StateUnknown, Digest: digest}, 0},
			{onced.ListRequest{Tenant: "u", Digest: digest}, 0},
		} {
			page, err := c.nodes[1].List(context.Background(), tc.request)
			if err != nil || len(page.Records) != tc.want || tc.want > 0 && page.Records[0].ID != id("b") || page.NextCursor != "" {
				t.Errorf("%+v: got %+v, %v, want %d records", tc.request, page, err, tc.want)
			}
		}
	})
}

package cluster_test

import (
	"context"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/redistable"
)

// TestMarkers lists and settles the markers of applications that have died, and leaves all other values as they are.
func TestMarkers(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx, n := context.Background(), c.nodes[1]
		set := func(database, key, data string, lease time.Duration) {
			write := redistable.ValueWrite{Key: key, Action: redistable.SetValue, Data: []byte(data), Expiry: redistable.ExpiryTime{AfterMs: hour.Milliseconds()}, LeaseMs: lease.Milliseconds()}
			if _, err := c.nodes[0].WriteValues(ctx, redistable.WriteValuesRequest{Tenant: "t", Scope: database, Writes: []redistable.ValueWrite{write}}); err != nil {
				t.Fatal(err)
			}
		}
		list := func(r onced.ListRequest) (got []string, records []onced.Record) {
			r.Tenant, r.Limit = "t", 2
			for {
				page, err := n.ListMarkers(ctx, r)
				if err != nil {
					t.Fatal(err)
				}
				records = append(records, page.Records...)
				if r.Cursor = page.NextCursor; r.Cursor == "" {
					break
				}
			}
			for _, r := range records {
				got = append(got, r.Scope+" "+string(r.Key)+" "+r.State.String())
			}
			return got, records
		}
		set("0", "done", "{}", 0)
		set("0", "50%41 é'\x00", "?", time.Second)
		set("0", "", "?", time.Second)
		set("0", "idem:/a", "?", time.Second)
		set("1", "idem:/a", "?", 30*time.Second)
		time.Sleep(3 * time.Second)

		all := []string{"onced:redis:0  unknown", "onced:redis:0 50%2541%20%C3%A9%27%00 unknown", "onced:redis:0 idem:/a unknown", "onced:redis:1 idem:/a in_progress"}
		got, records := list(onced.ListRequest{})
		if diff := cmp.Diff(all, got); diff != "" {
			t.Fatal(diff)
		}
		want := onced.Record{ID: records[2].ID, State: onced.StateUnknown, Attempt: 1, Token: records[2].Token, Route: "redis", Lease: time.Second,
			CreatedAt: onced.Instant(records[2].Token), LeaseExpiresAt: onced.Instant(records[2].Token) + 1000,
			UnknownReason: "the application stored no result within its lease"}
		if diff := cmp.Diff(want, records[2]); diff != "" {
			t.Error(diff)
		}
		zero, one := "onced:redis:0", "onced:redis:1"
		for _, tc := range []struct {
			request onced.ListRequest
			want    []string
		}{
			{onced.ListRequest{State: onced.StateUnknown}, all[:3]},
			{onced.ListRequest{State: onced.StateCompleted}, nil},
			{onced.ListRequest{Scope: &one}, all[3:]},
			{onced.ListRequest{Scope: &zero, Prefix: "50%2541%20%C3"}, all[1:2]},
			{onced.ListRequest{Prefix: "50%"}, all[1:2]},
			{onced.ListRequest{Digest: records[2].Digest()}, all[2:3]},
		} {
			if got, _ := list(tc.request); !cmp.Equal(tc.want, got, cmpopts.EquateEmpty()) {
				t.Errorf("%+v: got %q, want %q", tc.request, got, tc.want)
			}
		}

		resolve := func(r onced.Record, value *string, want onced.Code) {
			t.Helper()
			if err := n.ResolveMarker(ctx, redistable.ResolveMarkerRequest{ID: r.ID, Token: r.Token, Value: value}); codeOf(err) != want {
				t.Errorf("resolving %s: got %v, want %q", r.Key, err, want)
			}
		}
		value, marker := "{}", "?"
		resolve(records[0], nil, "")
		resolve(records[0], nil, onced.CodeKeyNotFound)
		resolve(records[1], &marker, onced.CodeInvalidRequest)
		resolve(records[1], &value, "")
		resolve(records[1], nil, onced.CodeStaleToken) // it is not a marker anymore
		set("0", "idem:/a", "?", time.Second)
		resolve(records[2], nil, onced.CodeStaleToken)
		resolve(onced.Record{ID: id("k"), Token: 1}, nil, onced.CodeInvalidRequest)
		if got, _ := list(onced.ListRequest{}); len(got) != 2 {
			t.Errorf("got %q, want the marker that was set again and the one in progress", got)
		}
		values, err := n.ReadValues(ctx, redistable.ReadValuesRequest{Tenant: "t", Scope: "0", Keys: []string{"", "50%41 é'\x00", "done"}})
		if err != nil {
			t.Fatal(err)
		}
		released, completed := values.Values[0], values.Values[1]
		if released != nil || completed == nil || string(completed.Data) != value || values.Values[2] == nil {
			t.Errorf("got %v", values.Values)
		} else if left := completed.ExpiresAt.Sub(values.Now); left < onced.DefaultRetention-time.Minute || left > onced.DefaultRetention {
			t.Errorf("the result expires after %v, want about %v", left, onced.DefaultRetention)
		}

		time.Sleep(time.Minute)
		unknown := c.nodes[2].LocalStatus().UnknownKeys
		if len(unknown) != 1 || unknown[0].Route != "redis" || unknown[0].Count != 2 {
			t.Errorf("got %+v, want two unknown keys", unknown)
		}
		time.Sleep(hour)
		if got, _ := list(onced.ListRequest{}); len(got) > 0 {
			t.Errorf("%q have expired", got)
		}
	})
}

package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/lab/linear"
	"github.com/onced/onced/lab/memnet"
)

// randomValueCall returns a call for one of four values, which are replaced every three seconds.
func (h *history) randomValueCall(rng *rand.Rand) linear.Call {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.writes++
	key := fmt.Sprintf("v%d-%d", time.Since(h.start)/(3*time.Second), rng.IntN(4))
	return linear.RandomValueCall(rng, key, fmt.Sprint(h.writes), h.values[key])
}

// sendValue sends a call for a value to a node. Each value has a copy that is written and read in the same request, so
// a request that is not atomic makes them differ. The response is the zero value if the call is known to have had no effect.
func sendValue(ctx context.Context, n *cluster.Node, c linear.Call) linear.Response {
	keys := []string{c.Key, c.Key + " copy"}
	if c.Verb == linear.GetValue {
		read, err := n.ReadValues(ctx, redistable.ReadValuesRequest{Tenant: "t", Keys: keys})
		switch {
		case err != nil:
			return linear.Response{}
		case !reflect.DeepEqual(read.Values[0], read.Values[1]):
			return linear.Response{Outcome: fmt.Sprintf("read %+v and the copy %+v", read.Values[0], read.Values[1])}
		case read.Values[0] == nil:
			return linear.Response{Outcome: linear.NotApplied}
		}
		return linear.Response{Outcome: linear.Applied, Body: string(read.Values[0].Data)}
	}
	r := redistable.WriteValuesRequest{Tenant: "t"}
	for _, key := range keys {
		w := redistable.ValueWrite{Key: key, Action: redistable.DeleteValue, If: redistable.IfPresent}
		switch c.Verb {
		case linear.Set, linear.SetIfAbsent, linear.SetIfPresent:
			w.Action, w.Data, w.Expiry.AfterMs = redistable.SetValue, []byte(c.Body), c.Retention.Milliseconds()
			w.If = map[linear.Verb]redistable.ValueConditions{linear.SetIfAbsent: redistable.IfAbsent, linear.SetIfPresent: redistable.IfPresent}[c.Verb]
		case linear.GetAndDelete:
			w.ReturnOld = true
		case linear.DeleteIfBody:
			w.If, w.EqualKey, w.EqualData = redistable.IfEqual, key, []byte(c.Body)
		case linear.Expire:
			w.Action, w.Expiry.AfterMs = redistable.SetExpiry, c.Retention.Milliseconds()
		}
		r.Writes = append(r.Writes, w)
	}
	results, err := n.WriteValues(ctx, r)
	switch {
	case codeOf(err) == onced.CodeUnavailable:
		return linear.Response{}
	case codeOf(err) == onced.CodeOutcomeUnknown:
		return linear.Response{Lost: true}
	case err != nil:
		return linear.Response{Outcome: err.Error()}
	case !reflect.DeepEqual(results[0], results[1]):
		return linear.Response{Outcome: fmt.Sprintf("wrote %+v and the copy %+v", results[0], results[1])}
	case !results[0].Applied:
		return linear.Response{Outcome: linear.NotApplied}
	}
	return linear.Response{Outcome: linear.Applied, Body: string(results[0].Old)}
}

// TestRepeatedWrite loses the reply to a write. Another client then changes the value, and the leader changes, so that
// the node repeats the write. The repetition must not change the value, and must return the result of the first try.
func TestRepeatedWrite(t *testing.T) {
	test := func(t *testing.T, condition redistable.ValueConditions) {
		inVirtualTime(t, func(*cluster.Config) {}, func(c *virtualCluster) {
			leader, follower := c.leader(), c.follower()
			set := func(node int, key, data string, condition redistable.ValueConditions) error {
				results, err := c.nodes[node].WriteValues(context.Background(), redistable.WriteValuesRequest{Tenant: "t", Writes: []redistable.ValueWrite{
					{Key: key, Action: redistable.SetValue, Data: []byte(data), If: condition}}})
				if err == nil && !results[0].Applied {
					err = fmt.Errorf("setting %s to %s was refused", key, data)
				}
				return err
			}
			check := func(want string) error {
				read, err := c.nodes[leader].ReadValues(context.Background(), redistable.ReadValuesRequest{Tenant: "t", Keys: []string{"k"}})
				if err == nil && (read.Values[0] == nil || string(read.Values[0].Data) != want) {
					err = fmt.Errorf("got %+v, want %s", read.Values[0], want)
				}
				return err
			}
			first := make(chan error, 1)
			err := set(follower, "other", "", 0) // teaches the follower the leader's time, which it needs for the next write
			c.net.SetFault(c.peers[follower].ID, c.peers[leader].ID, memnet.Fault{LoseReplies: true})
			go func() { first <- set(follower, "k", "a", condition) }()
			waitFor(c.t, "the first write", func() error { return check("a") })
			err = errors.Join(err, set(leader, "k", "b", 0))
			c.changeLeader()
			if err := errors.Join(err, <-first, check("b")); err != nil {
				c.t.Error(err)
			}
		})
	}
	t.Run("SET", func(t *testing.T) { test(t, 0) })
	t.Run("SET NX", func(t *testing.T) { test(t, redistable.IfAbsent) })
}

// TestExpiredValue reads a value that has expired since the last log entry, so that no table contains the time yet.
func TestExpiredValue(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		write := redistable.ValueWrite{Key: "k", Action: redistable.SetValue, Expiry: redistable.ExpiryTime{AfterMs: 100}}
		if _, err := c.nodes[0].WriteValues(context.Background(), redistable.WriteValuesRequest{Tenant: "t", Writes: []redistable.ValueWrite{write}}); err != nil {
			c.t.Fatal(err)
		}
		time.Sleep(105 * time.Millisecond)
		for i, n := range c.nodes {
			read, err := n.ReadValues(context.Background(), redistable.ReadValuesRequest{Tenant: "t", Keys: []string{"k"}})
			if err != nil || read.Values[0] != nil {
				c.t.Errorf("n%d: got %+v, %v; want no value", i+1, read.Values[0], err)
			}
		}
	})
}

// TestLargeRead reads more values than fit into a response. The error must not stop the node.
func TestLargeRead(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1, nil)
	n, data := c.nodes[0], make([]byte, redistable.MaxReadBytes/2)
	read := redistable.ReadValuesRequest{Tenant: "t"}
	for _, key := range []string{"a", "b", "c"} {
		w := redistable.ValueWrite{Key: key, Action: redistable.SetValue, Data: data}
		if _, err := n.WriteValues(t.Context(), redistable.WriteValuesRequest{Tenant: "t", Writes: []redistable.ValueWrite{w}}); err != nil {
			t.Fatal(err)
		}
		read.Keys = append(read.Keys, key)
	}
	if _, err := n.ReadValues(t.Context(), read); codeOf(err) != onced.CodeInvalidRequest {
		t.Errorf("reading three values: got %v", err)
	}
	read.NoData = true
	if r, err := n.ReadValues(t.Context(), read); err != nil || r.Values[2] == nil || r.Values[2].Data != nil {
		t.Errorf("reading three values without their data: got %v, %v", r, err)
	}
	read.NoData, read.Keys = false, read.Keys[:2]
	if _, err := n.ReadValues(t.Context(), read); err != nil {
		t.Errorf("reading two values: got %v", err)
	}
}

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

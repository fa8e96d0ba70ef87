package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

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

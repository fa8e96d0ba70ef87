package memnet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/lab/testenv"
)

func join(t *testing.T, n *Network, id string) *Node {
	t.Helper()
	node, err := n.Join(id, id+":1", nil)
	if err != nil {
		t.Fatal(err)
	}
	node.SetClusterID("c")
	return node
}

// outcome returns a short description of a call's error.
func outcome(err error) string {
	var status *peer.StatusError
	switch {
	case err == nil:
		return "success"
	case errors.Is(err, peer.ErrNotSent):
		return "not sent"
	case errors.As(err, &status):
		return fmt.Sprint(status.Code)
	}
	return "unknown"
}

func TestCallFaults(t *testing.T) {
	for _, tc := range []struct {
		name  string
		fault Fault
		want  string
		after time.Duration // until the call returns
		runs  int           // of the handler
	}{
		{"healthy", Fault{}, "success", 0, 1},
		{"refused", Fault{Refuse: true}, "not sent", 0, 0},
		{"request lost", Fault{LoseRequests: true}, "unknown", time.Second, 0},
		{"reply lost", Fault{LoseReplies: true}, "unknown", time.Second, 1},
		{"delayed", Fault{Delay: 300 * time.Millisecond, DelayReplies: 200 * time.Millisecond}, "success", 500 * time.Millisecond, 1},
		{"delayed beyond the deadline", Fault{Delay: 3 * time.Second}, "unknown", time.Second, 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				n := New()
				defer n.Close()
				a, b := join(t, n, "a"), join(t, n, "b")
				var runs atomic.Int32
				b.Handle("/x", func(_ context.Context, request []byte) ([]byte, error) {
					runs.Add(1)
					return request, nil
				})
				n.SetFault("a", "b", tc.fault)
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				start := time.Now()
				body, err := a.Call(ctx, b.Addr(), "/x", []byte("hello"))
				if got := outcome(err); got != tc.want {
					t.Errorf("got %s (%v), want %s", got, err, tc.want)
				}
				if err == nil && string(body) != "hello" {
					t.Errorf("got the response %q", body)
				}
				if got := time.Since(start); got != tc.after {
					t.Errorf("Call returned after %v, want %v", got, tc.after)
				}
				time.Sleep(10 * time.Second)
				if got := int(runs.Load()); got != tc.runs {
					t.Errorf("the handler ran %d times, want %d", got, tc.runs)
				}
			})
		})
	}
}

// TestCallRefusals checks that calls fail in the same way as those of a peer.Port.
func TestCallRefusals(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := New()
		defer n.Close()
		a, b := join(t, n, "a"), join(t, n, "b")
		b.Handle("/x", func(context.Context, []byte) ([]byte, error) { return nil, nil })
		b.Handle("/panic", func(context.Context, []byte) ([]byte, error) { panic("broken") })
		call := func(path string) string {
			_, err := a.Call(t.Context(), "b:1", path, nil)
			return outcome(err)
		}
		for _, tc := range []struct {
			name, path, want string
			prepare          func()
		}{
			{"same cluster", "/x", "success", func() {}},
			{"unknown call", "/y", "404", func() {}},
			{"panic", "/panic", "unknown", func() {}},
			{"another cluster", "/x", "421", func() { b.SetClusterID("d") }},
			{"no cluster yet", "/x", "503", func() { b.SetClusterID("") }},
			{"another node", "/x", "not sent", func() { a.SetMembers(map[string]string{"b:1": "z"}) }},
			{"closed node", "/x", "not sent", func() { b.Close() }},
			{"closed caller", "/x", "not sent", func() { a.Close() }},
		} {
			tc.prepare()
			if got := call(tc.path); got != tc.want {
				t.Errorf("%s: got %s, want %s", tc.name, got, tc.want)
			}
		}
	})
}

func TestCloseEndsCalls(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := New()
		defer n.Close()
		a, b := join(t, n, "a"), join(t, n, "b")
		b.Handle("/x", func(ctx context.Context, _ []byte) ([]byte, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
		go func() {
			time.Sleep(time.Second)
			b.Close()
		}()
		// The caller gets either the handler's error or that of the closed connection.
		if _, err := a.Call(t.Context(), "b:1", "/x", nil); err == nil || outcome(err) == "not sent" {
			t.Errorf("got the error %v", err)
		}
		if _, err := n.Join("b", "b:1", nil); err != nil {
			t.Errorf("joining again at the same address: %v", err)
		}
	})
}

type nullFSM struct{}

func (nullFSM) Apply(*raft.Log) any                 { return nil }
func (nullFSM) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.New("none") }
func (nullFSM) Restore(r io.ReadCloser) error       { return r.Close() }

// TestRaft cuts off the leader of three nodes. The others must elect a new one.
func TestRaft(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := New()
		defer n.Close()
		var members raft.Configuration
		ids := []string{"n1", "n2", "n3"}
		for _, id := range ids {
			members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id + ":1")})
		}
		rafts := make(map[string]*raft.Raft)
		for _, id := range ids {
			cfg := raft.DefaultConfig()
			cfg.LocalID, cfg.Logger = raft.ServerID(id), hclog.NewNullLogger()
			store, snaps := raft.NewInmemStore(), raft.NewInmemSnapshotStore()
			trans := join(t, n, id).RaftTransport(time.Second)
			if _, ok := trans.(raft.WithPreVote); !ok {
				t.Fatal("the transport does not support pre-vote")
			}
			if err := raft.BootstrapCluster(cfg, store, store, snaps, trans, members); err != nil {
				t.Fatal(err)
			}
			r, err := raft.NewRaft(cfg, nullFSM{}, store, store, snaps, trans)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = r.Shutdown().Error() }()
			rafts[id] = r
		}
		leader := func(except string) string {
			for range 600 {
				time.Sleep(100 * time.Millisecond)
				for id, r := range rafts {
					if id != except && r.State() == raft.Leader {
						return id
					}
				}
			}
			t.Fatal("got no leader within a minute")
			return ""
		}
		first := leader("")
		if err := rafts[first].Apply([]byte("x"), time.Second).Error(); err != nil {
			t.Fatal(err)
		}
		for _, id := range ids {
			n.Cut(first, id)
		}
		second := leader(first)
		if err := rafts[second].Apply([]byte("x"), time.Second).Error(); err != nil {
			t.Fatal(err)
		}
		n.Heal()
		time.Sleep(10 * time.Second)
		if got := rafts[first].LastIndex(); got != rafts[second].LastIndex() {
			t.Errorf("the last index of the old leader is %d, that of the new one %d", got, rafts[second].LastIndex())
		}
	})
}

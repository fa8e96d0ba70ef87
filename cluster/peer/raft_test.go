package peer

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// TestTransportGuards checks the guards against two problems of the library. With a heartbeat
// handler, heartbeats may change the term under the main loop (hashicorp/raft#695). If a wrapper
// hides the transport's optional interfaces, nodes that return disrupt the cluster, because
// pre-vote is disabled (hashicorp/raft#530).
func TestTransportGuards(t *testing.T) {
	a, b := openCluster(t)
	ta, tb := a.RaftTransport(time.Second), b.RaftTransport(time.Second)

	if _, ok := tb.(raft.WithPreVote); !ok {
		t.Error("the transport does not implement raft.WithPreVote")
	}
	if _, ok := tb.(raft.WithClose); !ok {
		t.Error("the transport does not implement raft.WithClose")
	}
	if _, ok := any((*raft.NetworkTransport)(nil)).(raft.WithPeers); ok {
		if _, ok := tb.(raft.WithPeers); !ok {
			t.Error("the transport does not implement raft.WithPeers")
		}
	}

	tb.SetHeartbeatHandler(func(raft.RPC) { t.Error("the transport called the heartbeat handler") })
	go respond(b, tb, &raft.AppendEntriesResponse{Term: 7, Success: true})
	heartbeat := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: 3, Addr: []byte(a.Addr())}, Term: 7}
	var resp raft.AppendEntriesResponse
	if err := ta.AppendEntries("n2", raft.ServerAddress(b.Addr()), heartbeat, &resp); err != nil || resp.Term != 7 {
		t.Errorf("got %+v, %v", resp, err)
	}
}

func TestRaftConnections(t *testing.T) {
	for _, tc := range []struct {
		name           string
		caller, callee string // cluster IDs
		to             string // the expected node
		from           string
		want           string
	}{
		{"same cluster", "c", "c", "n2", "n1", ""},
		{"callee without a cluster", "c", "", "n2", "n1", "is still starting"},
		{"other cluster", "d", "c", "n2", "n1", "belongs to cluster c, but the caller to d"},
		{"caller without a cluster", "", "c", "n2", "n1", "but the caller to (none)"},
		{"unexpected node", "c", "c", "n3", "n1", "this is the address of node n2, not of node n3"},
		{"copied data directory", "c", "c", "n2", "n2", "the same server ID"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			a, _ := open(t, tc.from, nil)
			b, log := open(t, "n2", nil)
			a.SetClusterID(tc.caller)
			b.SetClusterID(tc.callee)
			ta, tb := a.RaftTransport(5*time.Second), b.RaftTransport(5*time.Second)
			go respond(b, tb, &raft.RequestVoteResponse{Granted: true})
			var resp raft.RequestVoteResponse
			err := ta.RequestVote(raft.ServerID(tc.to), raft.ServerAddress(b.Addr()), &raft.RequestVoteRequest{}, &resp)
			if tc.want == "" {
				if err != nil || !resp.Granted {
					t.Fatalf("got %+v, %v", resp, err)
				}
				return
			}
			if err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Fatalf("got the error %v, want %q", err, tc.want)
			}
			log.waitFor(t, tc.want)
			_ = ta.RequestVote(raft.ServerID(tc.to), raft.ServerAddress(b.Addr()), &raft.RequestVoteRequest{}, &resp)
			if n := strings.Count(log.String(), tc.want); n != 1 {
				t.Errorf("got %d log lines within a minute, want one", n)
			}
		})
	}
}

// TestRaftNeedsServerID checks that Raft cannot reach a node by its name alone.
func TestRaftNeedsServerID(t *testing.T) {
	a, _ := open(t, "n1/a", nil)
	b, _ := open(t, "n2/a", nil)
	a.SetClusterID("c")
	b.SetClusterID("c")
	ta := a.RaftTransport(5 * time.Second)
	go respond(b, b.RaftTransport(5*time.Second), &raft.RequestVoteResponse{})
	vote := func(id raft.ServerID) error {
		return ta.RequestVote(id, raft.ServerAddress(b.Addr()), &raft.RequestVoteRequest{}, new(raft.RequestVoteResponse))
	}
	if err := vote("n2"); err == nil || !strings.Contains(err.Error(), "this is the address of node n2/a, not of node n2") {
		t.Errorf("by name: got the error %v, want a refusal", err)
	}
	if err := vote("n2/a"); err != nil {
		t.Errorf("by server ID: %v", err)
	}
}

func TestRaftNotRunning(t *testing.T) {
	a, b := openCluster(t)
	var resp raft.RequestVoteResponse
	err := a.RaftTransport(time.Second).RequestVote("n2", raft.ServerAddress(b.Addr()), &raft.RequestVoteRequest{}, &resp)
	if err == nil || !strings.Contains(err.Error(), "Raft is not running") {
		t.Errorf("got the error %v", err)
	}
}

// TestSecondTransport checks that a port can have a new transport after the previous one was
// closed.
func TestSecondTransport(t *testing.T) {
	a, b := openCluster(t)
	first := b.RaftTransport(time.Second)
	func() {
		defer func() {
			if recover() == nil {
				t.Error("got two open transports")
			}
		}()
		b.RaftTransport(time.Second)
	}()
	_ = first.(raft.WithClose).Close()
	go respond(b, b.RaftTransport(5*time.Second), &raft.RequestVoteResponse{})
	if err := a.RaftTransport(5*time.Second).RequestVote("n2", raft.ServerAddress(b.Addr()), &raft.RequestVoteRequest{}, new(raft.RequestVoteResponse)); err != nil {
		t.Error(err)
	}
}

// node is one of three nodes that run Raft over TCP.
type node struct {
	id   string
	port *Port
	raft *raft.Raft
	fsm  *countFSM
}

type countFSM struct{ applied chan struct{} }

func (f *countFSM) Apply(*raft.Log) any                 { f.applied <- struct{}{}; return nil }
func (f *countFSM) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.New("none") }
func (f *countFSM) Restore(r io.ReadCloser) error       { return r.Close() }

func newNode(t *testing.T, id string) *node {
	t.Helper()
	p, _ := open(t, id, secretTLS(t, testSecret, id))
	p.SetClusterID("c")
	return &node{id: id, port: p, fsm: &countFSM{applied: make(chan struct{}, 1000)}}
}

func (n *node) run(t *testing.T, members raft.Configuration) {
	t.Helper()
	cfg := raft.DefaultConfig()
	cfg.LocalID = raft.ServerID(n.id)
	// Long enough for a busy machine.
	cfg.HeartbeatTimeout, cfg.ElectionTimeout, cfg.LeaderLeaseTimeout = time.Second, time.Second, time.Second
	cfg.Logger = hclog.NewNullLogger()
	store := raft.NewInmemStore()
	trans := n.port.RaftTransport(2 * time.Second)
	if err := raft.BootstrapCluster(cfg, store, store, raft.NewInmemSnapshotStore(), trans, members); err != nil {
		t.Fatal(err)
	}
	r, err := raft.NewRaft(cfg, n.fsm, store, store, raft.NewInmemSnapshotStore(), trans)
	if err != nil {
		t.Fatal(err)
	}
	n.raft = r
	t.Cleanup(func() { _ = r.Shutdown().Error() })
}

// testFailover disconnects the leader of three nodes. prepare is called on each port before Raft
// starts.
func testFailover(t *testing.T, prepare func(*Port)) {
	var nodes []*node
	var members raft.Configuration
	for i := range 3 {
		id := fmt.Sprintf("n%d", i+1)
		n := newNode(t, id)
		prepare(n.port)
		nodes = append(nodes, n)
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(n.port.Addr())})
	}
	for _, n := range nodes {
		n.run(t, members)
	}
	leader := waitForLeader(t, nodes)
	for range 20 {
		if err := leader.raft.Apply([]byte("x"), 5*time.Second).Error(); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range nodes {
		for range 20 {
			<-n.fsm.applied
		}
	}
	leader.port.Close()
	var others []*node
	for _, n := range nodes {
		if n != leader {
			others = append(others, n)
		}
	}
	if err := waitForLeader(t, others).raft.Apply([]byte("x"), 5*time.Second).Error(); err != nil {
		t.Fatal(err)
	}
}

func waitForLeader(t *testing.T, nodes []*node) *node {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		for _, n := range nodes {
			if n.raft.State() == raft.Leader {
				return n
			}
		}
	}
	t.Fatal("got no leader within 20 seconds")
	return nil
}

func TestRaftLogger(t *testing.T) {
	log := new(logBuffer)
	l := RaftLogger("raft-net", slog.New(slog.NewTextHandler(log, nil)))
	l.Error("failed to decode", "error", "cut")
	if got := log.String(); !strings.Contains(got, "level=WARN") || !strings.Contains(got, "error=cut") {
		t.Errorf("got the log line %q, want a warning", got)
	}
	for leader, level := range map[raft.ServerAddress]string{"": "INFO", "10.0.0.1:8481": "WARN"} {
		log := new(logBuffer)
		l := RaftLogger("raft", slog.New(slog.NewTextHandler(log, nil)))
		l.Warn("heartbeat timeout reached, starting election", "last-leader-addr", leader, "last-leader-id", "n1")
		if got := log.String(); !strings.Contains(got, "level="+level) {
			t.Errorf("got the log line %q, want %s if the last leader is %q", got, level, leader)
		}
	}
}

// TestFullPipeline checks that AppendEntries returns an error if the pipeline is full and nobody
// reads the responses.
func TestFullPipeline(t *testing.T) {
	inVirtualCluster(t, func(t *testing.T, a, b *Port) {
		const timeout = time.Second
		ta, tb := a.RaftTransport(timeout), b.RaftTransport(timeout)
		go respond(b, tb, &raft.AppendEntriesResponse{Term: 8}) // after a response with a newer term, the library stops reading
		p, err := ta.AppendEntriesPipeline("n2", raft.ServerAddress(b.Addr()))
		if err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() {
			for {
				if _, err := p.AppendEntries(&raft.AppendEntriesRequest{Term: 7, Entries: []*raft.Log{{Index: 1}}}, new(raft.AppendEntriesResponse)); err != nil {
					ended <- err
					return
				}
			}
		}()
		select {
		case err := <-ended:
			if !errors.Is(err, raft.ErrPipelineShutdown) {
				t.Errorf("got the error %v, want ErrPipelineShutdown", err)
			}
		case <-time.After(10 * time.Second):
			t.Fatal("AppendEntries did not return within 10 seconds")
		}
	})
}

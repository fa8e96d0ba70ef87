package catchup

import (
	"errors"
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// TestReplacedEntryIsNotCommitted sends a real follower a message that ends before the leader's commit index. At that
// index, the follower has an entry of an earlier leader.
func TestReplacedEntryIsNotCommitted(t *testing.T) {
	_, own := raft.NewInmemTransportWithTimeout("leader", time.Minute)
	_, theirs := raft.NewInmemTransport("follower")
	own.Connect("follower", theirs)
	conf, logs := raft.DefaultConfig(), raft.NewInmemStore()
	conf.LocalID, conf.LogOutput = "follower", io.Discard
	if err := logs.StoreLogs([]*raft.Log{{Index: 1, Term: 1, Type: raft.LogNoop}, {Index: 2, Term: 1, Type: raft.LogNoop}}); err != nil {
		t.Fatal(err)
	}
	follower, err := raft.NewRaft(conf, &raft.MockFSM{}, logs, logs, raft.NewInmemSnapshotStore(), theirs)
	if err != nil {
		t.Fatal(err)
	}
	defer follower.Shutdown()
	message := func() *raft.AppendEntriesRequest {
		header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}
		return &raft.AppendEntriesRequest{RPCHeader: header, Term: 2, PrevLogEntry: 1, PrevLogTerm: 1, LeaderCommitIndex: 2}
	}
	cfg, _ := configWithLog(t)
	transport := NewTracker(t.Context(), cfg).Transport(own)
	p, err := transport.AppendEntriesPipeline("follower", "follower")
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	if _, err = p.AppendEntries(message(), new(raft.AppendEntriesResponse)); err != nil {
		t.Fatal(err)
	}
	err = errors.Join((<-p.Consumer()).Error(), transport.AppendEntries("follower", "follower", message(), new(raft.AppendEntriesResponse)))
	if err != nil || follower.CommitIndex() != 1 {
		t.Errorf("the follower has committed up to entry %d, want 1; the error is %v", follower.CommitIndex(), err)
	}
}

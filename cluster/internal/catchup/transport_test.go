package catchup

import (
	"errors"
	"io"
	"strings"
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
	cfg.Term = func() uint64 { return 2 }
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

// counting is a transport that counts its messages.
type counting struct {
	Transport
	sent int
}

func (c *counting) AppendEntries(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error {
	c.sent++
	return nil
}

func (c *counting) InstallSnapshot(raft.ServerID, raft.ServerAddress, *raft.InstallSnapshotRequest, *raft.InstallSnapshotResponse, io.Reader) error {
	c.sent++
	return nil
}

func TestOnlyHeartbeatsOutliveTheirTerm(t *testing.T) {
	cfg, log := configWithLog(t, 0, 0)
	for _, term := range []uint64{0, 1, 2} { // while Raft is starting, in the term of the messages, and after it
		cfg.Term = func() uint64 { return term }
		inner := new(counting)
		transport := NewTracker(t.Context(), cfg).Transport(inner)
		check := func(name string, err error) {
			t.Helper()
			if want := term == 1 || name == "heartbeat"; (inner.sent == 1) != want || (err == nil) != want {
				t.Errorf("%s in term %d: sent %d messages with the error %v", name, term, inner.sent, err)
			}
			inner.sent = 0
		}
		for name, request := range map[string]*raft.AppendEntriesRequest{
			"heartbeat":    {Term: 1},
			"entries":      {Term: 1, Entries: log},
			"commit index": {Term: 1, PrevLogEntry: 2, PrevLogTerm: 1, LeaderCommitIndex: 2},
		} {
			check(name, transport.AppendEntries("n2", "", request, new(raft.AppendEntriesResponse)))
		}
		check("snapshot", transport.InstallSnapshot("n2", "", &raft.InstallSnapshotRequest{Term: 1}, new(raft.InstallSnapshotResponse), strings.NewReader("")))
	}
}

// TestTermIsCheckedLast covers the entries that the transport adds. A successor can replace them too.
func TestTermIsCheckedLast(t *testing.T) {
	cfg, log := configWithLog(t, 0, 0)
	request := &raft.AppendEntriesRequest{Term: 1, Entries: log[:1], LeaderCommitIndex: 2}
	cfg.Term = func() uint64 { return uint64(len(request.Entries)) } // Term 2 begins when the second entry is read.
	if err := NewTracker(t.Context(), cfg).Transport(new(counting)).AppendEntries("n2", "", request, new(raft.AppendEntriesResponse)); err == nil {
		t.Error("the message was sent")
	}
}

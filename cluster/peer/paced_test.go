package peer

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

const pacedTimeout = 200 * time.Millisecond

// largeMessage has more than a minute on the slowest link.
func largeMessage() *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{Term: 1, Entries: []*raft.Log{{Data: make([]byte, 4<<20)}}}
}

// TestLargeMessagesHaveMoreTime delays the response to a large message, as a slow link does.
func TestLargeMessagesHaveMoreTime(t *testing.T) {
	inVirtualCluster(t, func(t *testing.T, a, b *Port) {
		ta, tb, addr := a.RaftTransport(pacedTimeout), b.RaftTransport(pacedTimeout), raft.ServerAddress(b.Addr())
		go func() {
			for range 3 {
				rpc := <-tb.Consumer()
				time.Sleep(3 * pacedTimeout)
				rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
			}
		}()
		if err := ta.AppendEntries("n2", addr, largeMessage(), new(raft.AppendEntriesResponse)); err != nil {
			t.Fatal(err)
		}
		p, err := ta.AppendEntriesPipeline("n2", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		results := make(chan error, 2)
		go func() {
			for range 2 {
				results <- (<-p.Consumer()).Error()
			}
		}()
		for range 2 {
			if _, err := p.AppendEntries(largeMessage(), new(raft.AppendEntriesResponse)); err != nil {
				t.Fatal(err)
			}
		}
		if err := errors.Join(<-results, <-results); err != nil {
			t.Error(err)
		}
	})
}

// TestBrokenLinkEndsLargeMessages verifies that the extra time does not delay the recovery from a partition.
func TestBrokenLinkEndsLargeMessages(t *testing.T) {
	inVirtualCluster(t, func(t *testing.T, a, b *Port) {
		ta, tb, addr := a.RaftTransport(pacedTimeout), b.RaftTransport(pacedTimeout), raft.ServerAddress(b.Addr())
		ended := make(chan error, 1)
		go func() { ended <- ta.AppendEntries("n2", addr, largeMessage(), new(raft.AppendEntriesResponse)) }()
		<-tb.Consumer()
		if err := ta.AppendEntries("n2", addr, &raft.AppendEntriesRequest{Term: 1}, new(raft.AppendEntriesResponse)); err == nil {
			t.Error("a heartbeat has succeeded without a response")
		}
		select {
		case <-ended:
		case <-time.After(30 * time.Second):
			t.Error("the large message is still waiting")
		}
	})
}

// TestRefusedTransferEnds verifies that the sender does not send a whole snapshot that the receiver has not read.
func TestRefusedTransferEnds(t *testing.T) {
	t.Parallel()
	a, b := openCluster(t)
	ta, tb := a.RaftTransport(5*time.Second), b.RaftTransport(5*time.Second)
	go func() {
		rpc := <-tb.Consumer()
		rpc.Respond(nil, errors.New("refused"))
	}()
	data := strings.NewReader("ONCEDTB1" + strings.Repeat("\x00", 64<<20))
	err := ta.InstallSnapshot("n2", raft.ServerAddress(b.Addr()), &raft.InstallSnapshotRequest{Size: data.Size()}, new(raft.InstallSnapshotResponse),
		Transfer{data, t.Context()})
	if err == nil || data.Len() == 0 {
		t.Errorf("got the error %v with %d bytes left", err, data.Len())
	}
}

// TestTransferEndsWithItsContext sends a snapshot to a node that never responds.
func TestTransferEndsWithItsContext(t *testing.T) {
	inVirtualCluster(t, func(t *testing.T, a, b *Port) {
		ta, tb := a.RaftTransport(pacedTimeout), b.RaftTransport(pacedTimeout)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		ended := make(chan error, 1)
		go func() {
			ended <- ta.InstallSnapshot("n2", raft.ServerAddress(b.Addr()), &raft.InstallSnapshotRequest{Size: 5}, new(raft.InstallSnapshotResponse),
				Transfer{strings.NewReader("table"), ctx})
		}()
		if data, err := io.ReadAll((<-tb.Consumer()).Reader); err != nil || string(data) != "table" {
			t.Errorf("received %q, %v", data, err)
		}
		select {
		case err := <-ended:
			t.Fatalf("the transfer has a deadline: %v", err)
		case <-time.After(3 * pacedTimeout):
		}
		if cancel(); <-ended == nil {
			t.Error("the transfer has succeeded")
		}
	})
}

package catchup

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/lab/testenv"
)

// TestReceiver sends a copy that stalls, and other messages in the meantime.
func TestReceiver(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		r, toRaft := NewReceiver(t.Context()), make(chan raft.RPC)
		go func() { // like Raft's main loop
			for rpc := range toRaft {
				var err error
				if rpc.Reader != nil {
					_, err = io.Copy(io.Discard, rpc.Reader)
				}
				rpc.Respond("from Raft", err)
			}
		}()
		defer close(toRaft)
		pass := func(command any, data io.Reader) chan raft.RPCResponse {
			responses := make(chan raft.RPCResponse, 1)
			r.Pass(t.Context(), raft.RPC{Command: command, Reader: data, RespChan: responses}, toRaft, 5)
			return responses
		}
		data, sender := io.Pipe()
		copied := pass(&raft.InstallSnapshotRequest{Term: 5, Size: 10}, data)
		for range 3 {
			time.Sleep(stallLimit - time.Second)
			_, _ = sender.Write([]byte{0})
		}
		synctest.Wait()
		if received, size := r.Progress(); received != 3 || size != 10 {
			t.Errorf("got the progress %d of %d", received, size)
		}
		if got, ok := (<-pass(&raft.AppendEntriesRequest{Term: 5}, nil)).Response.(*raft.AppendEntriesResponse); !ok || !got.Success {
			t.Errorf("the sender's heartbeat got %+v", got)
		}
		for _, command := range []any{
			&raft.AppendEntriesRequest{Term: 4}, &raft.AppendEntriesRequest{Term: 6}, &raft.AppendEntriesRequest{Term: 5, PrevLogEntry: 1},
			&raft.AppendEntriesRequest{Term: 5, Entries: []*raft.Log{{}}}, &raft.RequestVoteRequest{Term: 6}, &raft.InstallSnapshotRequest{Term: 6},
		} {
			if got := <-pass(command, nil); !errors.Is(got.Error, errReceiving) {
				t.Errorf("%+v got %+v", command, got)
			}
		}

		time.Sleep(stallLimit + time.Second)
		if got := <-pass(&raft.AppendEntriesRequest{Term: 6}, nil); got.Response != "from Raft" {
			t.Errorf("after the stall, a new leader got %+v", got)
		}
		for range 7 {
			if synctest.Wait(); len(copied) > 0 {
				t.Fatal("the connection would take the rest of the copy for a message")
			}
			_, _ = sender.Write([]byte{0})
		}
		sender.Close()
		if got := <-copied; !errors.Is(got.Error, errStalled) {
			t.Errorf("the copy got %+v", got)
		}
	})
}

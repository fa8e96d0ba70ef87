package catchup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// shortCopy is the time within which a copy only delays other messages.
const shortCopy = time.Second

var (
	errReceiving = errors.New("the member is receiving a copy of the table from an earlier leader")
	errStalled   = fmt.Errorf("the sender of the copy has sent nothing for %s", stallLimit)
)

// Receiver passes messages to Raft. While a copy blocks Raft's main loop, it responds to the other messages itself. Each of
// them would otherwise time out and occupy a connection until the copy ends.
type Receiver struct {
	ctx     context.Context // ends a copy
	current atomic.Pointer[reception]
}

// NewReceiver returns a Receiver whose copies end with ctx.
func NewReceiver(ctx context.Context) *Receiver { return &Receiver{ctx: ctx} }

// Progress returns how many bytes of a copy have arrived, and its size. The size is 0 if no copy is being received.
func (r *Receiver) Progress() (received, size int64) {
	if c := r.current.Load(); c != nil {
		return c.received.Load(), c.size
	}
	return 0, 0
}

// Pass sends a message to Raft or responds to it, at the latest when ctx ends. term is Raft's current term. Only one
// goroutine may call it.
func (r *Receiver) Pass(ctx context.Context, rpc raft.RPC, to chan<- raft.RPC, term uint64) {
	if c := r.current.Load(); c != nil && !c.endsSoon() {
		// As in Raft, success for a heartbeat means that this node is in the sender's term.
		if m, ok := rpc.Command.(*raft.AppendEntriesRequest); ok && isHeartbeat(m) && m.Term == term && m.Term == c.term {
			rpc.Respond(&raft.AppendEntriesResponse{Term: term, Success: true}, nil)
		} else {
			rpc.Respond(nil, errReceiving) // An unread snapshot is no valid message, so it ends the connection and the transfer.
		}
		return
	}
	if m, ok := rpc.Command.(*raft.InstallSnapshotRequest); ok {
		rpc = r.begin(ctx, rpc, m)
	}
	select {
	case to <- rpc:
	case <-ctx.Done():
		rpc.Respond(nil, raft.ErrTransportShutdown)
	}
}

func isHeartbeat(m *raft.AppendEntriesRequest) bool {
	return len(m.Entries) == 0 && m.PrevLogEntry == 0 && m.LeaderCommitIndex == 0
}

// begin returns a message whose data and response pass through a reception.
func (r *Receiver) begin(ctx context.Context, rpc raft.RPC, m *raft.InstallSnapshotRequest) raft.RPC {
	c := &reception{
		ctx: r.ctx, data: rpc.Reader, size: m.Size, term: m.Term, began: time.Now(), done: make(chan struct{}),
		buffer: make([]byte, 32<<10), results: make(chan readResult, 1),
	}
	r.current.Store(c)
	responses := make(chan raft.RPCResponse, 1)
	go func() {
		response := raft.RPCResponse{Error: raft.ErrTransportShutdown}
		select {
		case response = <-responses:
			r.current.Store(nil)
			close(c.done)
			c.drain()
		case <-ctx.Done():
		}
		rpc.RespChan <- response
	}()
	return raft.RPC{Command: m, Reader: c, RespChan: responses}
}

// reception is a copy that is being received. Its Read can fail while the connection still blocks.
type reception struct {
	ctx      context.Context
	data     io.Reader
	size     int64
	term     uint64
	began    time.Time
	received atomic.Int64
	done     chan struct{} // closed when Raft has responded

	buffer    []byte
	results   chan readResult
	abandoned error // why a read of data is still running, or nil
}

type readResult struct {
	n   int
	err error
}

func (c *reception) Read(p []byte) (int, error) {
	if c.abandoned != nil {
		return 0, c.abandoned
	}
	buffer := c.buffer[:min(len(p), len(c.buffer))]
	go func() {
		n, err := c.data.Read(buffer)
		c.results <- readResult{n, err}
	}()
	timer := time.NewTimer(stallLimit)
	defer timer.Stop()
	select {
	case r := <-c.results:
		c.received.Add(int64(r.n))
		return copy(p, buffer[:r.n]), r.err
	case <-timer.C:
		c.abandoned = errStalled
	case <-c.ctx.Done():
		c.abandoned = raft.ErrRaftShutdown
	}
	return 0, c.abandoned
}

// drain reads the rest of an abandoned copy, which the connection would otherwise take for the next message.
func (c *reception) drain() {
	if c.abandoned != nil {
		<-c.results
		_, _ = io.Copy(io.Discard, c.data)
	}
}

// endsSoon waits for the end of the copy, unless it takes longer than shortCopy.
func (c *reception) endsSoon() bool {
	timer := time.NewTimer(time.Until(c.began.Add(shortCopy)))
	defer timer.Stop()
	select {
	case <-c.done:
		return true
	case <-timer.C:
		return false
	}
}

package peer

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// maxRaftConns is the number of idle connections that Raft keeps to each node.
const maxRaftConns = 3

// raftTransport is Raft's transport on the port. It differs from the library's transport in
// these ways:
//
//   - SetHeartbeatHandler does nothing. With a handler, the transport processes heartbeats
//     concurrently with Raft's main loop, and may change the term under it (hashicorp/raft#695).
//   - The target of each message contains the server ID, so that the preface can say which node it
//     is for.
//   - Large messages have more time; see pacedConn and Transfer.
type raftTransport struct {
	*raft.NetworkTransport
	stream  *streamLayer
	timeout time.Duration
}

var (
	_ raft.Transport   = (*raftTransport)(nil)
	_ raft.WithPreVote = (*raftTransport)(nil)
	_ raft.WithClose   = (*raftTransport)(nil)
)

// RaftTransport implements [Link]. The timeout applies to each connection attempt and each message.
// It grows with the size of a message. RaftTransport panics if the previous transport is still
// open.
func (p *Port) RaftTransport(timeout time.Duration) raft.Transport {
	if p.raftListener() != nil {
		panic("peer: the previous Raft transport is still open")
	}
	s := &streamLayer{connListener: newConnListener(stringAddr(p.addr)), port: p}
	t := &raftTransport{
		NetworkTransport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: s, MaxPool: maxRaftConns, Timeout: timeout, Logger: RaftLogger("raft-net", p.cfg.Logger),
		}),
		stream:  s,
		timeout: timeout,
	}
	p.mu.Lock()
	closed := p.closed
	p.raft = t
	p.mu.Unlock()
	if closed {
		_ = t.Close()
	}
	return t
}

// raftListener returns the listener for Raft's connections, or nil if Raft is not running.
func (p *Port) raftListener() *connListener {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.raft == nil || p.raft.IsShutdown() {
		return nil
	}
	return p.raft.stream.connListener
}

// SetHeartbeatHandler does nothing; see raftTransport.
func (t *raftTransport) SetHeartbeatHandler(func(raft.RPC)) {}

func (t *raftTransport) AppendEntriesPipeline(id raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	target := t.joinTarget(id, addr)
	p, err := t.NetworkTransport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	isBusy := func() bool { return len(t.stream.paced.busy(target)) > 0 }
	return &pipeline{AppendPipeline: p, maxWait: 2 * t.timeout, isBusy: isBusy}, nil
}

// AppendEntries implements raft.Transport. If even a message without entries times out, the link is
// broken and not slow, so large messages lose their extra time.
func (t *raftTransport) AppendEntries(id raft.ServerID, addr raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	target, sent := t.joinTarget(id, addr), time.Now()
	err := t.NetworkTransport.AppendEntries(id, target, args, resp)
	if err != nil && len(args.Entries) == 0 && time.Since(sent) >= t.timeout {
		for _, c := range t.stream.paced.busy(target) {
			go c.Close() // TLS may wait for the link.
		}
	}
	return err
}

func (t *raftTransport) RequestVote(id raft.ServerID, addr raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.NetworkTransport.RequestVote(id, t.joinTarget(id, addr), args, resp)
}

func (t *raftTransport) RequestPreVote(id raft.ServerID, addr raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return t.NetworkTransport.RequestPreVote(id, t.joinTarget(id, addr), args, resp)
}

func (t *raftTransport) InstallSnapshot(id raft.ServerID, addr raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if transfer, ok := data.(Transfer); ok {
		return t.transfer(id, t.joinTarget(id, addr), args, resp, transfer)
	}
	return t.NetworkTransport.InstallSnapshot(id, t.joinTarget(id, addr), args, resp, data)
}

func (t *raftTransport) TimeoutNow(id raft.ServerID, addr raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return t.NetworkTransport.TimeoutNow(id, t.joinTarget(id, addr), args, resp)
}

// Close stops the transport. Unlike the library's transport, it also closes the connections that
// wait for a message.
func (t *raftTransport) Close() error {
	err := t.NetworkTransport.Close()
	t.closeConns()
	return err
}

// closeConns closes all of Raft's connections. If Raft is running, it opens new ones.
func (t *raftTransport) closeConns() {
	t.CloseStreams()
	t.stream.port.closeConns(func(c *conn) bool { return c.raft })
}

// joinTarget combines a server ID and its address, which the library passes to Dial unchanged.
func (t *raftTransport) joinTarget(id raft.ServerID, addr raft.ServerAddress) raft.ServerAddress {
	if moved, ok := (*t.stream.port.moved.Load())[id]; ok {
		addr = raft.ServerAddress(moved)
	}
	return raft.ServerAddress(id) + "=" + addr
}

// streamLayer implements raft.StreamLayer.
type streamLayer struct {
	*connListener
	port  *Port
	paced pacedConns
}

// Dial opens a connection to a target from joinTarget.
func (s *streamLayer) Dial(target raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	c, err := s.dial(target, timeout)
	if err != nil {
		return nil, err
	}
	return s.paced.add(c, target, timeout), nil
}

func (s *streamLayer) dial(target raft.ServerAddress, timeout time.Duration) (*conn, error) {
	if s.isClosed() {
		return nil, fmt.Errorf("dialing %s: %w", target, net.ErrClosed)
	}
	if s.port.isSuspended() {
		return nil, errSuspended
	}
	ctx, cancel := context.WithTimeout(s.port.ctx, timeout)
	defer cancel()
	id, addr, _ := strings.Cut(string(target), "=")
	return s.port.dial(ctx, kindRaft, addr, id)
}

// stringAddr is a net.Addr with a host name, which Raft reports to the other nodes.
type stringAddr string

func (a stringAddr) Network() string { return "tcp" }
func (a stringAddr) String() string  { return string(a) }

// RaftLogger returns a logger for hashicorp/raft that writes to logger, with name as the prefix of
// each message. It logs errors as warnings: most of them are broken connections, which Raft
// replaces, and the node itself reports fatal ones.
func RaftLogger(name string, logger *slog.Logger) hclog.Logger {
	level := hclog.Info
	if logger.Enabled(context.Background(), slog.LevelDebug) {
		level = hclog.Debug
	}
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: name, Output: io.Discard, Level: level})
	l.RegisterSink(slogSink{logger})
	return l
}

// slogSink implements hclog.SinkAdapter.
type slogSink struct{ logger *slog.Logger }

func (s slogSink) Accept(name string, level hclog.Level, msg string, args ...any) {
	to := slog.LevelDebug
	switch {
	case msg == "heartbeat timeout reached, starting election" && len(args) > 1 && fmt.Sprint(args[1]) == "":
		to = slog.LevelInfo // A node that has just started knows no leader yet, so this is not a problem.
	case level >= hclog.Warn:
		to = slog.LevelWarn
	case level == hclog.Info:
		to = slog.LevelInfo
	}
	s.logger.Log(context.Background(), to, name+": "+msg, slogArgs(args)...)
}

// slogArgs formats the hclog.Format values in args, and renames the key "node", which is the name
// of this node in all log lines.
func slogArgs(args []any) []any {
	out := make([]any, len(args))
	for i, arg := range args {
		if f, ok := arg.(hclog.Format); ok && len(f) > 0 {
			arg = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
		}
		if i%2 == 0 && arg == "node" {
			arg = "raft_node"
		}
		out[i] = arg
	}
	return out
}

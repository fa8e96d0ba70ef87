package peer

import (
	"context"
	"io"
	"net"
	"time"

	"github.com/hashicorp/raft"
)

// Transfer is the data of a snapshot whose sender decides how long it may take. If InstallSnapshot receives one, it sets no
// deadline, and closes the connection when the context ends. The library's deadline depends only on the size: it ends a
// slow transfer that makes progress, and waits for days if a large one stalls.
type Transfer struct {
	io.Reader
	Context context.Context
}

// transfer sends a snapshot through a transport of its own, because the library has one timeout for all messages.
func (t *raftTransport) transfer(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse, data Transfer) error {
	c, err := t.stream.dial(target, t.timeout)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(data.Context, func() { c.Close() })()
	single := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: singleConn{newConnListener(t.stream.Addr()), c}, Logger: RaftLogger("raft-net", t.stream.port.cfg.Logger),
	})
	defer single.Close()
	return single.InstallSnapshot(id, target, args, resp, data.Reader)
}

// singleConn is a raft.StreamLayer that has one open connection, and accepts none.
type singleConn struct {
	*connListener
	conn net.Conn
}

func (s singleConn) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) { return s.conn, nil }

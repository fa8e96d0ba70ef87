package peer

import (
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// minRate is the speed of the slowest link over which a member can catch up, in bytes per second.
	minRate = 64 << 10
	// maxUnanswered is the number of messages that the library's pipeline writes before it waits for a response.
	maxUnanswered = 3
)

// pacedConn is a connection on which Raft sends messages. The library allows the same time for each message, so a large
// one would never get through a slow link. pacedConn replaces the library's deadlines with ones that grow with the size of
// the messages that may still be in flight.
type pacedConn struct {
	net.Conn
	target  raft.ServerAddress
	timeout time.Duration // of an empty message
	set     *pacedConns
	calls   atomic.Int32 // of Read and Write that are running

	mu    sync.Mutex
	sizes [maxUnanswered]int // of the last messages, newest first
}

// SetDeadline is called by the library before a message that is the only one in flight.
func (c *pacedConn) SetDeadline(time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.sizes[:])
	return nil
}

// SetWriteDeadline is called by the library before each message of a pipeline.
func (c *pacedConn) SetWriteDeadline(time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	copy(c.sizes[1:], c.sizes[:])
	c.sizes[0] = 0
	return nil
}

// SetReadDeadline is called by the library before it waits for a response in a pipeline.
func (c *pacedConn) SetReadDeadline(time.Time) error { return c.extend(0) }

func (c *pacedConn) Write(b []byte) (int, error) {
	c.calls.Add(1)
	defer c.calls.Add(-1)
	if err := c.extend(len(b)); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func (c *pacedConn) Read(b []byte) (int, error) {
	c.calls.Add(1)
	defer c.calls.Add(-1)
	return c.Conn.Read(b)
}

func (c *pacedConn) Close() error {
	c.set.Delete(c)
	return c.Conn.Close()
}

// extend adds bytes to the newest message, and sets the deadline.
func (c *pacedConn) extend(bytes int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sizes[0] += bytes
	return c.Conn.SetDeadline(time.Now().Add(c.timeout + c.extraTime()))
}

// extraTime returns how long the slowest link needs for the last messages. The caller holds mu.
func (c *pacedConn) extraTime() (d time.Duration) {
	for _, size := range c.sizes {
		d += time.Duration(size) * time.Second / minRate
	}
	return d
}

// isBusy reports whether the connection is waiting for a message that has noticeably more time than an empty one.
func (c *pacedConn) isBusy() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.calls.Load() > 0 && c.extraTime() > c.timeout/2
}

// pacedConns has the open connections of a transport as its keys.
type pacedConns struct{ sync.Map }

func (s *pacedConns) add(c net.Conn, target raft.ServerAddress, timeout time.Duration) *pacedConn {
	paced := &pacedConn{Conn: c, target: target, timeout: timeout, set: s}
	s.Store(paced, nil)
	return paced
}

// busy returns the connections to a target that are waiting for a large message.
func (s *pacedConns) busy(target raft.ServerAddress) (conns []*pacedConn) {
	for key := range s.Range {
		if c := key.(*pacedConn); c.target == target && c.isBusy() {
			conns = append(conns, c)
		}
	}
	return conns
}

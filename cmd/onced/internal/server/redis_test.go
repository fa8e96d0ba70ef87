package server

import (
	"context"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"github.com/onced/onced/internal/redistable"
)

// busyNode is a node whose writes take until release is closed.
type busyNode struct {
	*fakeNode
	arrived, release chan struct{}
	write            redistable.ValueWrite
}

// WriteValues implements redistable.Values.
func (n *busyNode) WriteValues(ctx context.Context, r redistable.WriteValuesRequest) ([]redistable.ValueResult, error) {
	n.write = r.Writes[0]
	close(n.arrived)
	<-n.release
	return n.fakeNode.WriteValues(ctx, r)
}

// TestRedisShutdown stops the server while a command runs. The client gets its reply before the node leaves the
// cluster.
func TestRedisShutdown(t *testing.T) {
	n := &busyNode{fakeNode: &fakeNode{}, arrived: make(chan struct{}), release: make(chan struct{})}
	s := newServer(n.fakeNode, nil)
	s.openNode = func(context.Context, *nodeServer) (node, error) { return n, nil }
	s.settings.RedisAddr, s.settings.MaxResponseBytes, s.settings.DrainTimeout = "127.0.0.1:0", 100, 20*time.Second
	s.settings.RedisInFlight = redistable.MarkerList{{Value: "running", Lease: time.Minute}}
	ctx, cancel := context.WithCancel(t.Context())
	if err := s.start(ctx); err != nil {
		t.Fatal(err)
	}
	addr := s.redisListener.Addr().String()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(time.Minute))
	fmt.Fprint(conn, "SET k running\r\n")
	<-n.arrived
	if n.write.LeaseMs != 60_000 {
		t.Errorf("the marker has a lease of %d ms", n.write.LeaseMs)
	}
	n.shutdown = func(context.Context) error {
		if replies, err := io.ReadAll(conn); string(replies) != "+OK\r\n" || err != nil {
			t.Errorf("when the node leaves the cluster, the client has %q, error %v", replies, err)
		}
		return nil
	}
	cancel()
	stopped := make(chan error)
	go func() { stopped <- s.stop(ctx) }()
	for ; ; time.Sleep(5 * time.Millisecond) { // until the port is closed
		another, err := net.Dial("tcp", addr)
		if err != nil {
			break
		}
		another.Close()
	}
	close(n.release)
	if err := <-stopped; err != nil {
		t.Error(err)
	}
}

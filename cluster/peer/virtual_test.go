package peer

import (
	"context"
	"net"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// pipes is a network in memory, because virtual time stands still while a goroutine waits for a socket.
type pipes map[string]*connListener

func (n pipes) Listen(_ context.Context, _, addr string) (net.Listener, error) {
	n[addr] = newConnListener(stringAddr(addr))
	return n[addr], nil
}

func (n pipes) DialContext(_ context.Context, _, addr string) (net.Conn, error) {
	near, far := net.Pipe()
	n[addr].conns <- far
	return near, nil
}

// inVirtualCluster runs f with the ports of two nodes in virtual time, so that a slow machine cannot cause a timeout.
func inVirtualCluster(t *testing.T, f func(t *testing.T, a, b *Port)) {
	t.Helper()
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := pipes{}
		a, _ := openWith(t, Config{ServerID: "n1", Addr: "127.0.0.1:1", sockets: n})
		b, _ := openWith(t, Config{ServerID: "n2", Addr: "127.0.0.1:2", sockets: n})
		a.SetClusterID("c")
		b.SetClusterID("c")
		f(t, a, b)
	})
}

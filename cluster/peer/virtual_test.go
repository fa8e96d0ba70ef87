package peer

import (
	"context"
	"log/slog"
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

// open opens a port of the cluster "c" until the test ends.
func (n pipes) open(t *testing.T, cfg Config) (*Port, *logBuffer) {
	t.Helper()
	log := new(logBuffer)
	cfg.sockets, cfg.Logger = n, slog.New(slog.NewTextHandler(log, nil))
	p, err := Listen(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	p.SetClusterID("c")
	return p, log
}

// inVirtualCluster runs f with the ports of two nodes in virtual time, in which a slow machine causes no timeout.
func inVirtualCluster(t *testing.T, f func(t *testing.T, a, b *Port)) {
	t.Helper()
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := pipes{}
		a, _ := n.open(t, Config{ServerID: "n1", Addr: "127.0.0.1:1"})
		b, _ := n.open(t, Config{ServerID: "n2", Addr: "127.0.0.1:2"})
		f(t, a, b)
	})
}

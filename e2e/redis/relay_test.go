//go:build e2e && linux

package redis

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// relay is a TCP load balancer that sends new connections to the server that the test chooses. They wait while that
// server is not available.
type relay struct {
	env    []string     // for the applications
	target atomic.Value // the address of the server, or ""
	cut    atomic.Bool  // the next connection that sends cutOrder ends before the reply
}

const cutOrder = "cut-order"

func startRelay(t *testing.T, target string) *relay {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	r := &relay{env: []string{"REDIS_URL=redis://" + l.Addr().String(), "ONCED_REDIS_URL=redis://" + l.Addr().String()}}
	r.target.Store(target)
	go func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			go r.serve(t.Context(), client)
		}
	}()
	return r
}

func (r *relay) serve(ctx context.Context, client net.Conn) {
	defer client.Close()
	var server net.Conn
	if harness.Poll(ctx, func() (err error) {
		server, err = net.Dial("tcp", r.target.Load().(string))
		return err
	}) != nil {
		return
	}
	defer server.Close()
	var loseReply atomic.Bool
	var commands sync.WaitGroup
	commands.Go(func() {
		forwardWhile(server, client, func(data []byte) bool {
			if bytes.Contains(data, []byte(cutOrder)) && r.cut.Swap(false) {
				loseReply.Store(true)
			}
			return true
		})
	})
	forwardWhile(client, server, func([]byte) bool { return !loseReply.Load() })
	commands.Wait()
}

// forwardWhile copies data until a connection ends or pass returns false.
func forwardWhile(to, from net.Conn, pass func([]byte) bool) {
	for buffer := make([]byte, 4096); ; {
		n, err := from.Read(buffer)
		if err != nil || !pass(buffer[:n]) {
			break
		}
		if _, err := to.Write(buffer[:n]); err != nil {
			break
		}
	}
	to.(*net.TCPConn).CloseWrite()
	io.Copy(io.Discard, from) // Closing with unread data would reset the connection.
}

// redisCluster is a cluster whose Redis clients connect to the leader, so that they notice each of its faults.
type redisCluster struct {
	*rig.Cluster
	*relay
}

func startRedisCluster(t *testing.T) redisCluster {
	c := rig.StartCluster(t, func(n *harness.Node) { n.Settings["redis_addr"] = n.Redis })
	return redisCluster{c, startRelay(t, c.AwaitLeader().Redis)}
}

// replaceLeader applies a fault to the leader, sends new connections to its successor, and returns the old leader.
func (c redisCluster) replaceLeader(fault func(*harness.Node)) *harness.Node {
	old := c.AwaitLeader()
	c.target.Store("")
	fault(old)
	c.target.Store(c.AwaitLeader(old).Redis)
	return old
}

func (c redisCluster) killLeader() { c.StartNodes(c.replaceLeader((*harness.Node).Kill)) }

func (c redisCluster) restartLeader() {
	c.StartNodes(c.replaceLeader(func(n *harness.Node) { c.Must(n.Stop(harness.StopTimeout)) }))
}

// freezeLeader stops the leader with SIGSTOP until it has a successor and meanwhile has returned.
func (c redisCluster) freezeLeader(meanwhile func()) {
	old := c.replaceLeader(func(n *harness.Node) { c.Must(n.Signal(syscall.SIGSTOP)) })
	meanwhile()
	c.Must(old.Signal(syscall.SIGCONT))
	c.StartNodes(old)
}

package peer

import (
	"crypto/tls"
	"net"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// flood keeps n connections to addr open until the test ends. It replaces them without pause,
// oldest first. prepare is called on each new connection.
func flood(t *testing.T, addr string, n int, prepare func(net.Conn)) {
	t.Helper()
	const dialers = 4
	// A flood from a member's own address displaces its handshake if that is slow. Only Linux has a second address by default.
	var stranger net.Dialer
	if runtime.GOOS == "linux" {
		stranger.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}
	}
	stop := make(chan struct{})
	var full, running sync.WaitGroup
	for range dialers {
		full.Add(1)
		running.Go(func() {
			held := make([]net.Conn, n/dialers)
			for i := 0; ; i++ {
				select {
				case <-stop:
					for _, c := range held {
						if c != nil {
							c.Close()
						}
					}
					return
				default:
				}
				if i == len(held) {
					full.Done()
				}
				slot := &held[i%len(held)]
				if *slot != nil {
					(*slot).Close()
				}
				c, err := stranger.Dial("tcp", addr)
				if err != nil {
					*slot = nil
					continue
				}
				_ = c.(*net.TCPConn).SetLinger(0) // Closed connections would keep their ports from other tests.
				prepare(c)
				*slot = c
			}
		})
	}
	t.Cleanup(func() {
		close(stop)
		running.Wait()
	})
	full.Wait()
}

// TestMembersConnectDuringFlood verifies that strangers cannot keep members out, however many
// connections they hold.
func TestMembersConnectDuringFlood(t *testing.T) {
	silent := func(net.Conn) {}
	slow := func(c net.Conn) { _, _ = c.Write([]byte{0x16, 3, 1}) } // the start of a TLS record
	noPreface := func(security *TLS) func(net.Conn) {
		return func(c net.Conn) {
			_ = c.SetDeadline(time.Now().Add(5 * time.Second))
			cfg := security.config()
			cfg.ServerName = peerName
			_ = tls.Client(c, cfg).Handshake()
		}
	}
	for _, tc := range []struct {
		name    string
		tls     bool
		conns   int
		prepare func(net.Conn)
	}{
		{"cleartext, 2000 silent", false, 2000, silent},
		{"TLS, 256 silent", true, 256, silent},
		{"TLS, 2000 slow", true, 2000, slow},
		{"TLS without a preface", true, 256, noPreface(secretTLS(t, testSecret, "n3"))},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var sa, sb *TLS
			if tc.tls {
				sa, sb = secretTLS(t, testSecret, "n1"), secretTLS(t, testSecret, "n2")
			}
			a, _ := open(t, "n1", sa)
			b, _ := open(t, "n2", sb)
			a.SetClusterID("c")
			b.SetClusterID("c")
			b.Handle("/echo", echo)
			ta, tb := a.RaftTransport(5*time.Second), b.RaftTransport(5*time.Second)
			go respond(b, tb, &raft.RequestVoteResponse{})
			flood(t, b.Addr(), tc.conns, tc.prepare)
			for range 3 {
				if _, err := a.Call(testContext(t), b.Addr(), "/echo", []byte("x")); err != nil {
					t.Fatalf("call: %v", err)
				}
				if err := ta.RequestVote("n2", raft.ServerAddress(b.Addr()), &raft.RequestVoteRequest{}, new(raft.RequestVoteResponse)); err != nil {
					t.Fatalf("vote: %v", err)
				}
				a.client.CloseIdleConnections()
				ta.(*raftTransport).closeConns()
			}
		})
	}
}

// strangerConn is a connection that does not finish its handshake.
type strangerConn struct {
	net.Conn
	addr   net.TCPAddr
	closed bool
}

func (c *strangerConn) RemoteAddr() net.Addr { return &c.addr }
func (c *strangerConn) Close() error         { c.closed = true; return nil }

// TestDisplacement opens more connections than the limit allows while a member's handshake is in
// progress.
func TestDisplacement(t *testing.T) {
	v4 := func(i int) net.IP { return net.IPv4(10, 1, byte(i>>8), byte(i)) }
	v6 := func(network, i int) net.IP {
		return net.IP{0x20, 1, 0xd, 0xb8, 0, 0, byte(network >> 8), byte(network), 14: byte(i >> 8), 15: byte(i)}
	}
	for _, tc := range []struct {
		name  string
		conns int
		from  func(i int) net.IP
		kept  bool
	}{
		{"one address", 10_000, func(int) net.IP { return v4(0) }, true},
		{"one IPv6 network", 10_000, func(i int) net.IP { return v6(0, i) }, true},
		{"four addresses", 10_000, func(i int) net.IP { return v4(i % 4) }, true},
		{"many addresses, fewer than the limit", maxHandshakes - 1, v4, true},
		{"many addresses", maxHandshakes, v4, false},
		{"many IPv6 networks", maxHandshakes, func(i int) net.IP { return v6(i, 0) }, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			h := newHandshakes()
			begin := func(ip net.IP) *strangerConn {
				c := &strangerConn{addr: net.TCPAddr{IP: ip, Port: 1}}
				if len(h.slots) == maxHandshakes {
					h.displace()
					<-h.slots // as the displaced handshake does when it ends
				}
				if !h.begin(t.Context(), c) {
					t.Fatal("not admitted")
				}
				return c
			}
			member := begin(net.IPv4(10, 0, 0, 1))
			for i := range tc.conns {
				if begin(tc.from(i)).closed {
					t.Fatalf("connection %d was closed right away", i)
				}
			}
			if kept := h.keep(member); kept != tc.kept || member.closed == tc.kept {
				t.Errorf("member kept: %v, closed: %v; want kept: %v", kept, member.closed, tc.kept)
			}
			if len(h.conns) > maxHandshakes || len(h.count) > maxHandshakes {
				t.Errorf("%d connections of %d networks are remembered", len(h.conns), len(h.count))
			}
		})
	}
}

// respond responds to Raft's messages until the port closes.
func respond(p *Port, t raft.Transport, response any) {
	for {
		select {
		case rpc := <-t.Consumer():
			rpc.Respond(response, nil)
		case <-p.ctx.Done():
			return
		}
	}
}

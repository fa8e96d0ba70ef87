package main

import (
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// TestListenForGateway looks for a port several times at once, as commands that start together do.
func TestListenForGateway(t *testing.T) {
	addr, err := harness.FreeAddr()
	if err != nil {
		t.Fatal(err)
	}
	first := int(netip.MustParseAddrPort(addr).Port())
	var commands sync.WaitGroup
	for range 4 {
		commands.Go(func() {
			listener, err := listenForGateway(first, "http://"+addr+"/")
			if err != nil {
				t.Error(err)
				return
			}
			t.Cleanup(func() { listener.Close() })
			if port := listener.Addr().(*net.TCPAddr).Port; port <= first || port >= first+100 {
				t.Errorf("got port %d, want one of those after the upstream's port %d", port, first)
			}
		})
	}
	commands.Wait()
}

// TestUpstreamNotice uses a service that listens only on the IPv6 address of localhost.
func TestUpstreamNotice(t *testing.T) {
	listener, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		testenv.NotInThisRun(t, "this machine has no IPv6 loopback address: "+err.Error())
	}
	defer listener.Close()
	addr := listener.Addr().String()
	c := &devCommand{Upstream: "http://" + strings.Replace(addr, "[::1]", "127.0.0.1", 1)}
	if notice := c.upstreamNotice(); !strings.Contains(notice, "but http://"+addr+" does") {
		t.Errorf("got %q", notice)
	}
	c.Upstream = "http://" + addr
	if notice := c.upstreamNotice(); notice != "" {
		t.Errorf("got %q", notice)
	}
}

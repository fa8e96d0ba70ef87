package harness

import (
	"net"
	"net/netip"
	"testing"
)

func poolForTest(t *testing.T) *portPool {
	p := newPortPool(0)
	t.Cleanup(func() {
		for _, claim := range p.claims {
			claim.Close()
		}
	})
	return p
}

// TestPoolsDoNotSharePorts uses two pools that start at the same port, as those of two processes
// can. Nothing listens on the ports, as when a node is down.
func TestPoolsDoNotSharePorts(t *testing.T) {
	pools := []*portPool{poolForTest(t), poolForTest(t)}
	seen := map[string]bool{}
	for i := range 6 * blockSize {
		addr, err := pools[i%2].next()
		if err != nil || seen[addr] {
			t.Fatalf("call %d returned %q again or failed: %v", i, addr, err)
		}
		seen[addr] = true
	}
}

func TestPortInUseIsSkipped(t *testing.T) {
	p := poolForTest(t)
	used, err := p.next()
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", used)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	p.last--
	if addr, err := p.next(); err != nil || addr == used {
		t.Errorf("got %q, %v, but %s is in use", addr, err, used)
	}
}

// TestBrowsersAcceptThePorts takes the lowest ports of a pool. The Fetch Standard blocks no port above 10080.
func TestBrowsersAcceptThePorts(t *testing.T) {
	p := poolForTest(t)
	for range 2 * blockSize {
		addr, err := p.next()
		if err != nil || netip.MustParseAddrPort(addr).Port() <= 10080 {
			t.Fatalf("got %q, %v, want a port above 10080", addr, err)
		}
	}
}

package harness

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
)

// Ports from 10100 to 30000 are outside the range from which operating systems pick ports for
// outgoing connections, so that a port stays free while its node is down. They are also above
// 10080, the highest port that browsers and the fetch of Node.js refuse.
const firstPort, ports, blockSize = 10_100, 19_900, 50

// portPool hands out ports that no other pool hands out, even in another process. It claims a block
// of TCP ports by binding the UDP port with the block's first number. The operating system ends the
// claim when the process ends.
type portPool struct {
	mu     sync.Mutex
	last   int                    // the last port that was tried, counted from firstPort
	claims map[int]net.PacketConn // by the first port of the block
}

// newPortPool returns a pool that starts at the given block.
func newPortPool(block int) *portPool {
	return &portPool{last: block*blockSize - 1, claims: map[int]net.PacketConn{}}
}

var defaultPool = newPortPool(rand.N(ports / blockSize))

// FreeAddr returns a loopback address, HOST:PORT, with a free port. Other processes that call
// FreeAddr do not get that port while this process runs. This process gets it again only after it
// has used all other ports.
func FreeAddr() (string, error) { return defaultPool.next() }

func (p *portPool) next() (string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for range ports {
		p.last = (p.last + 1) % ports
		addr := loopback(firstPort + p.last)
		if p.claim(firstPort+p.last/blockSize*blockSize) && isFree(addr) {
			return addr, nil
		}
	}
	return "", errors.New("no free port")
}

// claim reports whether the pool owns the block that starts at a port, and claims it if possible.
func (p *portPool) claim(first int) bool {
	if p.claims[first] == nil {
		conn, err := net.ListenPacket("udp", loopback(first))
		if err != nil {
			return false
		}
		p.claims[first] = conn
	}
	return true
}

func isFree(addr string) bool {
	// A child that is forked now would keep the port open until it has started its program.
	defer delayForks()()
	listener, err := net.Listen("tcp", addr)
	return err == nil && listener.Close() == nil
}

func loopback(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

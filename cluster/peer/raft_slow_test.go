//go:build slow

package peer

import (
	"net"
	"testing"
)

func TestFailover(t *testing.T) {
	t.Run("healthy", func(t *testing.T) { testFailover(t, func(*Port) {}) })
	t.Run("flood", func(t *testing.T) {
		testFailover(t, func(p *Port) { flood(t, p.Addr(), 256, func(net.Conn) {}) })
	})
}

package peer

import (
	"context"
	"errors"
	"maps"

	"github.com/hashicorp/raft"
)

var errSuspended = errors.New("this node does not take part in Raft: onced status says why")

// SetMoved sets the addresses of the members that are not where Raft's membership has them. Raft's messages go to these
// addresses, and calls expect these members there.
func (p *Port) SetMoved(addrByID map[raft.ServerID]string) {
	m := maps.Clone(addrByID)
	p.moved.Store(&m)
}

// expectedAt returns the name of the member at addr, or "" if there is none.
func (p *Port) expectedAt(addr string) string {
	for id, moved := range *p.moved.Load() {
		if moved == addr {
			return NodeName(id)
		}
	}
	return (*p.members.Load())[addr]
}

// CallAny is like Call, but accepts any node at addr, even if a different member is expected there.
func (p *Port) CallAny(ctx context.Context, addr, path string, request []byte) ([]byte, error) {
	return p.call(ctx, p.anyClient, addr, path, request)
}

// SuspendRaft closes Raft's connections, and neither opens nor accepts new ones. Calls still work.
func (p *Port) SuspendRaft() {
	p.mu.Lock()
	p.suspended = true
	p.mu.Unlock()
	p.closeConns(func(c *conn) bool { return c.raft })
}

func (p *Port) isSuspended() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.suspended
}

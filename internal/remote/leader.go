package remote

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/onced/onced/internal/wire"
)

const (
	// searchTimeout limits a search. It leaves enough time to connect to a remote node.
	searchTimeout = time.Second
	// An election takes about a second, so the first searches follow each other quickly.
	minSearchDelay = 100 * time.Millisecond
	maxSearchDelay = 30 * time.Second
)

// leaderSearch limits the searches for the leader to one at a time, with a growing delay between them. The
// delay also grows after a successful search. Otherwise, a leader that responds to searches but fails calls
// would get every second call.
type leaderSearch struct {
	mu      sync.Mutex
	running bool
	next    time.Time     // the earliest start of the next search
	delay   time.Duration // between the last search and the next one
}

// begin reports whether a search can start now. The caller must then call end.
func (s *leaderSearch) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if s.running || now.Before(s.next) {
		return false
	}
	if now.Sub(s.next) > maxSearchDelay { // The last searches say nothing about the cluster anymore.
		s.delay = 0
	}
	s.delay = min(max(2*s.delay, minSearchDelay), maxSearchDelay)
	s.running = true
	return true
}

func (s *leaderSearch) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running, s.next = false, time.Now().Add(s.delay)
}

// findLeader is called when a follower has responded to a call. It searches for the leader in the background,
// and later calls start with the leader. Until then, they continue to use the follower.
func (c *Client) findLeader(follower int) {
	if len(c.nodes) > 1 && c.current.Load() == int64(follower) && c.search.begin() {
		c.background.Run(func() {
			defer c.search.end()
			c.probeOthers(follower)
		})
	}
}

// probeOthers calls all nodes except the follower. If one is the leader, it replaces the follower as the
// current node, unless a call has switched nodes in the meantime.
func (c *Client) probeOthers(follower int) {
	ctx, cancel := context.WithTimeout(c.background.ctx, searchTimeout)
	defer cancel()
	var probes sync.WaitGroup
	for i, node := range c.nodes {
		if i == follower {
			continue
		}
		probes.Go(func() {
			role, _ := c.send(ctx, node, &request{method: http.MethodGet, path: "/readyz"}, searchTimeout, 0, nil)
			if role == wire.RoleLeader {
				c.current.CompareAndSwap(int64(follower), int64(i))
				cancel()
			}
		})
	}
	probes.Wait()
}

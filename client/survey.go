package client

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

const (
	// samples is how often an address is asked before a cluster with one member counts. The address can be a load
	// balancer with a stray node behind it.
	samples = 8
	// silence is how long the Client looks for its cluster before it switches to another one.
	silence = 2 * time.Second
)

// probeResult is what a probe has learned about an address.
type probeResult struct {
	wire.Identity
	named bool // Identity is valid
	mute  bool // the address serves requests, but does not name a cluster, like a mock
}

// probe asks an address for its cluster. It does not reuse the connection, so that a load balancer picks another node
// the next time. It fails only if there is no response.
func (c *Client) probe(ctx context.Context, node string, timeout time.Duration, check *nodeCheck) (p probeResult, f *failure) {
	for _, path := range []string{"/readyz", "/v1/cluster"} { // Earlier releases name their cluster only in the second.
		status := 0
		r := &request{method: http.MethodGet, path: path, probe: func(response *http.Response) {
			status = response.StatusCode
			p.Identity, p.named = wire.IdentityOf(response.Header)
		}}
		r.decode = func(body []byte) error {
			var s struct {
				ID      *string `json:"cluster_id"`
				Members []json.RawMessage
			}
			if !p.named && json.Unmarshal(body, &s) == nil && s.ID != nil {
				p.Identity, p.named = wire.Identity{Cluster: *s.ID, Members: len(s.Members)}, true
			}
			return nil
		}
		_, f = c.exchange(ctx, node, r, timeout, 0, check)
		switch {
		case p.named:
			return p, nil
		case status == 0 || status == http.StatusOK && f != nil:
			return probeResult{}, f
		}
		p.mute = status < 500 && status != http.StatusUnauthorized || status == http.StatusNotImplemented
	}
	return p, nil
}

// sighted adds id to seen, unless its node does not know its cluster yet.
func sighted(seen []wire.Identity, id wire.Identity) []wire.Identity {
	if id.Cluster == "" || id.Members == 0 || slices.Contains(seen, id) {
		return seen
	}
	return append(seen, id)
}

// sample returns the clusters at an address. A cluster with several members hides those with one. heard is what the
// address has said when it refused a call, in case a proxy does not pass the probes.
func (c *Client) sample(ctx context.Context, node string, heard wire.Identity) (seen []wire.Identity, mute bool) {
	seen = sighted(nil, heard)
	for range samples {
		p, _ := c.probe(ctx, node, checkTimeout, nil)
		seen = sighted(seen, p.Identity)
		if len(seen) == 0 {
			return nil, p.mute
		}
		if i := slices.IndexFunc(seen, func(id wire.Identity) bool { return id.Members > 1 }); i >= 0 {
			return seen[i : i+1], false
		}
	}
	return seen, false
}

// chooseFirst asks all addresses, and chooses the cluster that the Client starts with. It returns a problem if nodes
// name their clusters, but none or several of these qualify.
func (c *Client) chooseFirst(ctx context.Context) *onced.Problem {
	ctx, cancel := context.WithCancel(ctx)
	var probes sync.WaitGroup
	defer probes.Wait()
	defer cancel()
	type result struct {
		index int
		seen  []wire.Identity
		mute  bool
	}
	results := make(chan result, len(c.nodes))
	heard := c.binding.takeHeard()
	for i, node := range c.nodes {
		probes.Go(func() {
			seen, mute := c.sample(ctx, node, heard[node])
			results <- result{i, seen, mute}
		})
	}
	s, named, mute := make(sightings, len(c.nodes)), false, 0
	for range c.nodes {
		r := <-results
		s[r.index], named = r.seen, named || len(r.seen) > 0
		if r.mute {
			mute++
		}
		if len(s.clusters(s.hasMajority)) > 0 || !named && len(heard) == 0 && 2*mute > len(s) {
			break
		}
	}
	id := s.first()
	if err := ctx.Err(); err != nil { // The samples are incomplete.
		return unavailable("choosing a cluster: the client is closed")
	}
	c.binding.start(id, s, !named && mute > 0)
	if id != "" || !named {
		return nil
	}
	p := unavailable("cannot tell which cluster to use: %s; correct the list of nodes, start the missing nodes, or set the cluster ID", s.describe(c.nodes))
	p.RetryAfter = time.Second
	return p
}

// chooseNext looks for the Client's cluster at all addresses. If it stays silent, the Client switches to a cluster
// that may replace it.
func (c *Client) chooseNext(ctx context.Context) {
	current, responses := c.binding.progress()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, heard := make(sightings, len(c.nodes)), c.binding.takeHeard()
	end := time.Now().Add(silence)
	var probes sync.WaitGroup
	for i, node := range c.nodes {
		probes.Go(func() {
			s[i] = sighted(nil, heard[node])
			for time.Now().Before(end) && ctx.Err() == nil {
				p, _ := c.probe(ctx, node, checkTimeout, nil)
				if p.Cluster == current {
					cancel()
				}
				s[i] = sighted(s[i], p.Identity)
				sleep(ctx, silence/(2*samples))
			}
		})
	}
	probes.Wait()
	if ctx.Err() != nil {
		return
	}
	if next := c.binding.replace(s, responses); next != "" {
		c.Logger.Warn("client: the cluster no longer responds; switching to the one that replaces it", "cluster", current, "next", next)
	}
}

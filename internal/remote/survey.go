package remote

import (
	"context"
	"encoding/json"
	"net/http"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

const (
	// silence is how long the Client looks for its cluster before it switches to another one.
	silence = 2 * time.Second
	// calmTime is the pause after the Client has found its cluster. Without it, the probes could take every turn of that
	// cluster at a load balancer, and leave the other nodes to the calls.
	calmTime = 5 * time.Second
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
	for _, path := range []string{"/readyz", "/v1/cluster"} { // The second works behind a proxy that drops headers.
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
			c.binding.count(p.Identity)
			return p, nil
		case status == 0 || status == http.StatusOK && f != nil:
			return probeResult{}, f
		}
		p.mute = status < 500 && status != http.StatusUnauthorized || status == http.StatusNotImplemented
	}
	return p, nil
}

// sample returns the clusters at an address. heard is what the address has said when it refused a call, in case a proxy
// does not pass the probes.
func (c *Client) sample(ctx context.Context, node string, heard wire.Identity) (seen []wire.Identity, mute bool) {
	seen = Sample(AddSighting(nil, heard), func() wire.Identity {
		p, _ := c.probe(ctx, node, checkTimeout, nil)
		mute = p.mute
		return p.Identity
	})
	return seen, mute && len(seen) == 0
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
	s, named, mute := make(Sightings, len(c.nodes)), false, 0
	for range c.nodes {
		r := <-results
		s[r.index], named = r.seen, named || len(r.seen) > 0
		if r.mute {
			mute++
		}
		if s.Decided() || !named && len(heard) == 0 && 2*mute > len(s) {
			break
		}
	}
	if ctx.Err() != nil { // The samples are incomplete.
		return unavailable("choosing a cluster: the client is closed")
	}
	id := s.First()
	c.binding.start(id, s, !named && mute > 0)
	if id != "" || !named {
		return nil
	}
	p := unavailable("cannot tell which cluster to use: %s; correct the list of nodes, start the missing nodes, or set the cluster ID", s.Describe(c.nodes))
	p.RetryAfter = time.Second
	return p
}

// chooseNext looks for the Client's cluster at all addresses. If it stays silent, the Client switches to a cluster
// that may replace it.
func (c *Client) chooseNext(parent context.Context) {
	current, responses := c.binding.progress()
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	s, heard := make(Sightings, len(c.nodes)), c.binding.takeHeard()
	end := time.Now().Add(silence)
	var probes sync.WaitGroup
	for i, node := range c.nodes {
		probes.Go(func() {
			s[i] = AddSighting(nil, heard[node])
			for n := 0; ctx.Err() == nil && (time.Now().Before(end) || n < Samples && len(s[i]) > 0); n++ {
				p, _ := c.probe(ctx, node, checkTimeout, nil)
				if p.Cluster == current {
					cancel()
				}
				s[i] = AddSighting(s[i], p.Identity)
				Sleep(ctx, silence/(2*Samples))
			}
		})
	}
	probes.Wait()
	if parent.Err() != nil { // The sightings are incomplete.
		return
	}
	if next := c.binding.replace(s, responses); next != "" {
		c.Logger.Warn("client: the cluster no longer responds; switching to the one that replaces it", "cluster", current, "next", next)
	}
}

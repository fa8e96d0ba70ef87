package remote

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

// This part has the rules for choosing a cluster from what the addresses in a list of nodes say. The Go client
// and the commands call it. The clients of other languages follow the same rules: clients/vectors/clusters.json.

// Samples is how often an address is asked before a cluster with one member counts. The address can be a load balancer
// with a stray node behind it.
const Samples = 8

// AddSighting adds id to seen, unless its node does not know its cluster yet.
func AddSighting(seen []wire.Identity, id wire.Identity) []wire.Identity {
	if id.Cluster == "" || id.Members == 0 || slices.Contains(seen, id) {
		return seen
	}
	return append(seen, id)
}

// Sample returns the clusters at an address, of which seen are already known. probe asks the address once, over a new
// connection. A cluster with several members hides those with one.
func Sample(seen []wire.Identity, probe func() wire.Identity) []wire.Identity {
	for range Samples {
		if seen = AddSighting(seen, probe()); len(seen) == 0 {
			return nil
		}
		if i := slices.IndexFunc(seen, func(id wire.Identity) bool { return id.Members > 1 }); i >= 0 {
			return seen[i : i+1]
		}
	}
	return seen
}

// Sightings contains the clusters that were seen at each address of the list. A load balancer can show several.
type Sightings [][]wire.Identity

// clusters returns the distinct clusters that satisfy ok.
func (s Sightings) clusters(ok func(wire.Identity) bool) (ids []string) {
	for _, id := range slices.Concat(s...) {
		if ok(id) && !slices.Contains(ids, id.Cluster) {
			ids = append(ids, id.Cluster)
		}
	}
	return ids
}

// hasMajority reports whether more than half of the addresses belong to the cluster of id.
func (s Sightings) hasMajority(id wire.Identity) bool {
	count := 0
	for _, seen := range s {
		if slices.ContainsFunc(seen, func(other wire.Identity) bool { return other.Cluster == id.Cluster }) {
			count++
		}
	}
	return 2*count > len(s)
}

// Decided reports whether a cluster has a majority, so that a caller need not wait for the other addresses.
func (s Sightings) Decided() bool { return len(s.clusters(s.hasMajority)) > 0 }

// First returns the cluster that a caller starts with, or "" if none or several qualify. It prefers the cluster of
// more than half of the addresses. Otherwise, it takes one that has at least as many members as the list has addresses.
func (s Sightings) First() string {
	ids := s.clusters(s.hasMajority)
	if len(ids) == 0 {
		ids = s.clusters(func(id wire.Identity) bool { return id.Members >= len(s) })
	}
	return only(ids)
}

// Next returns the cluster that replaces current, which no longer responds, or "" if there is none. Only a restore or a
// recovery of current qualifies, because no other cluster has its keys.
func (s Sightings) Next(current string) string {
	ids := s.clusters(func(id wire.Identity) bool { return wire.Descends(id.Cluster, current) })
	if len(ids) > 1 {
		ids = s.clusters(func(id wire.Identity) bool { return wire.Descends(id.Cluster, current) && s.hasMajority(id) })
	}
	return only(ids)
}

func only(ids []string) string {
	if len(ids) != 1 {
		return ""
	}
	return ids[0]
}

// Describe lists the clusters at each of the addresses.
func (s Sightings) Describe(nodes []string) string {
	var parts []string
	for i, seen := range s {
		if len(seen) == 0 {
			parts = append(parts, nodes[i]+" names no cluster")
		}
		for _, id := range seen {
			parts = append(parts, fmt.Sprintf("%s is in cluster %s (members: %d)", nodes[i], id.Cluster, id.Members))
		}
	}
	return strings.Join(parts, ", ")
}

// trustTime is how long the Client relies on a node that ignores wire.ClusterHeader after its last response. After a
// longer pause, another node may have taken its address.
const trustTime = time.Second

// binding ties a Client to one cluster. Another cluster does not know the keys, so it would run their operations again.
type binding struct {
	pinned bool

	mu        sync.Mutex
	cluster   string                   // "" = not chosen yet
	members   int                      // the largest number that the cluster or its predecessors have had
	mute      bool                     // the addresses respond, but name no cluster
	responses uint64                   // counts the responses that name the cluster
	calmUntil time.Time                // no survey starts before this time
	addresses map[string]address       // by node
	heard     map[string]wire.Identity // the refusals since the last survey, by node
	survey    *survey                  // nil = none is running
}

// address says whether a call can go to an address without a probe.
type address struct {
	enforces     bool      // it refuses the calls for other clusters
	trustedUntil time.Time // it does not, but has recently named the right cluster
}

// survey is a run of chooseFirst or chooseNext, which all calls share.
type survey struct {
	done    chan struct{}
	problem *onced.Problem
}

func newBinding(pin string) *binding {
	return &binding{cluster: pin, pinned: pin != "", addresses: map[string]address{}}
}

// ClusterID returns the ID of the cluster that the Client uses, or "" if it has not chosen one yet.
func (c *Client) ClusterID() string {
	id, _ := c.binding.progress()
	return id
}

// bind chooses a cluster before the first call. If no node names one, the calls name wire.UnknownCluster.
func (c *Client) bind(ctx context.Context) *onced.Problem {
	b := c.binding
	return c.awaitSurvey(ctx, func() bool { return b.cluster == "" && !b.mute })
}

// rebind reconsiders the choice after a node of another cluster has refused a call. changed reports whether the Client
// now uses another cluster than the call has named.
func (c *Client) rebind(ctx context.Context, node string, r *refusal) (changed bool, p *onced.Problem) {
	b := c.binding
	p = c.awaitSurvey(ctx, func() bool {
		if b.pinned || b.name() != r.named || r.by.Members == 0 || time.Now().Before(b.calmUntil) {
			return false
		}
		if b.cluster != "" && !wire.Descends(r.by.Cluster, b.cluster) {
			return false
		}
		if b.heard == nil {
			b.heard = map[string]wire.Identity{}
		}
		b.heard[node] = r.by
		return true
	})
	return b.header() != r.named, p
}

// awaitSurvey waits for a survey if needed, which runs under the lock, returns true. The survey continues after the end
// of ctx, so that calls with short deadlines cannot prevent a choice.
func (c *Client) awaitSurvey(ctx context.Context, needed func() bool) *onced.Problem {
	b := c.binding
	b.mu.Lock()
	if !needed() {
		b.mu.Unlock()
		return nil
	}
	s, first, running := b.survey, b.cluster == "", b.survey != nil
	if !running {
		s = &survey{done: make(chan struct{})}
		b.survey = s
	}
	b.mu.Unlock()
	run := func(ctx context.Context) {
		if first {
			s.problem = c.chooseFirst(ctx)
		} else {
			c.chooseNext(ctx)
		}
		b.mu.Lock()
		b.survey = nil
		b.mu.Unlock()
		close(s.done)
	}
	if !running && !c.background.Run(func() { run(c.background.ctx) }) {
		run(ctx) // A closed Client can still make calls.
	}
	select {
	case <-s.done:
		return s.problem
	case <-ctx.Done():
		return nil // The caller notices the end of ctx.
	}
}

// send is like exchange, but also keeps the request from a node of another cluster that would not refuse it.
func (c *Client) send(ctx context.Context, node string, r *request, timeout, wait time.Duration, check *nodeCheck) (role string, f *failure) {
	if cluster := c.binding.unverified(node); cluster != "" {
		p, f := c.probe(ctx, node, min(timeout, c.TryTimeout), check)
		if f != nil {
			f.unsent = true
			return "", f
		}
		if p.named && p.Cluster != cluster {
			c.binding.trust(node, false)
			return "", c.binding.refused(node, cluster, p.Identity, true)
		}
	}
	if l := c.laneFor(ctx, node, r, timeout); l != nil {
		role, f = l.exchange(ctx, r, timeout, check)
	} else {
		role, f = c.exchange(ctx, node, r, timeout, wait, check)
	}
	c.binding.trust(node, f == nil || f.final)
	return role, f
}

// refusal says that a try has reached a node of another cluster.
type refusal struct {
	named string // the cluster that the try was meant for
	by    wire.Identity
}

// namesTwoClusters reports whether both the try and the node had a cluster. r can be nil.
func (r *refusal) namesTwoClusters() bool {
	return r != nil && r.named != wire.UnknownCluster && r.by.Cluster != ""
}

func (b *binding) refused(node, named string, by wire.Identity, unsent bool) *failure {
	var p *onced.Problem
	switch {
	case by.Cluster == "":
		p = unavailable("%s has not found its cluster yet", node)
	case named == wire.UnknownCluster:
		p = unavailable("%s is starting", node)
	case b.pinned:
		p = unavailable("%s is in cluster %s, but the cluster ID is set to %s; correct the list of nodes or the cluster ID", node, by.Cluster, named)
	default:
		p = unavailable("%s is in cluster %s, but this caller uses cluster %s; correct the node or the list of nodes, "+
			"or restart the caller if its cluster is gone for good, as after a restart of onced dev", node, by.Cluster, named)
	}
	return &failure{problem: p, unsent: unsent, refusal: &refusal{named, by}}
}

// name returns the value of wire.ClusterHeader. The caller must hold mu.
func (b *binding) name() string { return cmp.Or(b.cluster, wire.UnknownCluster) }

func (b *binding) hasSeveralMembers() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.members > 1
}

// header returns the cluster that a call must name.
func (b *binding) header() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.name()
}

// observe records a response. It returns a failure if the response comes from another cluster than named, unless that
// is "".
func (b *binding) observe(node, named string, response *http.Response) *failure {
	id, ok := wire.IdentityOf(response.Header)
	b.mu.Lock()
	if ok || response.StatusCode < 500 { // The error of a proxy says nothing about its nodes.
		b.addresses[node] = address{ok, b.addresses[node].trustedUntil}
	}
	b.mu.Unlock()
	b.count(id)
	if !ok || named == "" || id.Cluster == named {
		return nil
	}
	// With another status, a proxy has dropped the request's header.
	return b.refused(node, named, id, response.StatusCode == http.StatusServiceUnavailable)
}

// count records that a node has named its cluster.
func (b *binding) count(id wire.Identity) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if id.Cluster != "" && id.Cluster == b.cluster {
		b.responses++
		b.members = max(b.members, id.Members)
	}
}

// unverified returns the cluster if node must name it before it gets a call, and otherwise "".
func (b *binding) unverified(node string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if a := b.addresses[node]; a.enforces || time.Now().Before(a.trustedUntil) {
		return ""
	}
	return b.cluster
}

// trust extends or ends the time in which node needs no probe.
func (b *binding) trust(node string, trusted bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.addresses[node].enforces {
		return
	}
	delete(b.addresses, node)
	if trusted && b.cluster != "" {
		b.addresses[node] = address{trustedUntil: time.Now().Add(trustTime)}
	}
}

func (b *binding) progress() (cluster string, responses uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.cluster, b.responses
}

func (b *binding) takeHeard() (heard map[string]wire.Identity) {
	b.mu.Lock()
	defer b.mu.Unlock()
	heard, b.heard = b.heard, nil
	return heard
}

// start records the result of chooseFirst.
func (b *binding) start(cluster string, s Sightings, mute bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mute = mute
	b.use(cluster, s)
}

// use makes cluster the current one. The caller must hold mu.
func (b *binding) use(cluster string, s Sightings) {
	b.cluster, b.heard = cluster, nil
	for _, id := range slices.Concat(s...) {
		if id.Cluster == cluster {
			b.members = max(b.members, id.Members)
		}
	}
}

// replace switches to the cluster in s that replaces the current one, and returns it. It returns "" if there is none,
// or if the current one has responded since progress returned responses.
func (b *binding) replace(s Sightings, responses uint64) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.responses != responses {
		b.calmUntil = time.Now().Add(calmTime)
		return ""
	}
	next := s.Next(b.cluster)
	if next == "" {
		return ""
	}
	b.use(next, s)
	return next
}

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

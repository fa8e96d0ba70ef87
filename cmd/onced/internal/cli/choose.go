package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/wire"
)

// Survey is what the addresses in --nodes say about their clusters. All slices are in the order of Nodes.
type Survey struct {
	Nodes    []NodeAPI
	Statuses []admin.ClusterStatus
	Errs     []error // why an address has not sent its status
	Pin      string  // --cluster-id

	seen remote.Sightings // from the headers of responses, which need no token; nil = not sampled
}

// Survey asks all addresses for their cluster and their status.
func (c *ClusterFlags) Survey(ctx context.Context) (Survey, error) { return c.survey(ctx, true) }

func (c *ClusterFlags) survey(ctx context.Context, withStatus bool) (Survey, error) {
	nodes, err := c.NodeAPIs()
	if err != nil {
		return Survey{}, err
	}
	if c.ClusterID = strings.TrimSpace(c.ClusterID); c.ClusterID != "" && !wire.IsClusterID(c.ClusterID) {
		return Survey{}, Refuse(fmt.Errorf("--cluster-id or ONCED_CLUSTER_ID: %.80q is invalid; use the 32 hexadecimal digits exactly as onced status shows them", c.ClusterID))
	}
	s := Survey{nodes, make([]admin.ClusterStatus, len(nodes)), make([]error, len(nodes)), c.ClusterID, make(remote.Sightings, len(nodes))}
	var probes sync.WaitGroup
	for i, node := range nodes {
		probes.Go(func() { s.seen[i] = remote.Sample(nil, func() wire.Identity { return node.probe(ctx) }) })
	}
	if withStatus {
		s.Statuses, s.Errs = GetAll[admin.ClusterStatus](ctx, nodes, "/v1/cluster")
	}
	probes.Wait()
	return s, nil
}

// probe returns the identity in the headers of a response, if any. It does not reuse the connection, so that a load
// balancer picks another node the next time.
func (n NodeAPI) probe(ctx context.Context) (id wire.Identity) {
	ctx, cancel := context.WithTimeout(ctx, ReadTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, n.URL+"/healthz", nil)
	if err != nil {
		return id
	}
	request.Close = true
	if response, err := n.client.Do(request); err == nil {
		response.Body.Close()
		id, _ = wire.IdentityOf(response.Header)
	}
	return id
}

// clustersAt returns the clusters at the address with index i. Earlier releases name theirs only in the status.
func (s Survey) clustersAt(i int) []wire.Identity {
	if s.seen != nil && len(s.seen[i]) > 0 {
		return s.seen[i]
	}
	if s.Errs[i] != nil {
		return nil
	}
	return remote.AddSighting(nil, wire.Identity{Cluster: s.Statuses[i].ClusterID, Members: len(s.Statuses[i].Members)})
}

// Choose returns the cluster that a client with the same list would use, or "" if no address names a cluster. It returns
// a refusal if addresses name clusters, but none of them may be used.
func (s Survey) Choose() (clusterID string, _ error) {
	var seen remote.Sightings
	var urls []string
	var silent []error
	for i, node := range s.Nodes {
		if slices.Contains(urls, node.URL) { // An address that is listed twice counts once.
			continue
		}
		urls, seen = append(urls, node.URL), append(seen, s.clustersAt(i))
		if len(s.clustersAt(i)) == 0 && s.Errs[i] != nil {
			silent = append(silent, s.Errs[i])
		}
	}
	all, id := slices.Concat(seen...), cmp.Or(s.Pin, seen.First())
	if len(all) == 0 || hasCluster(all, id) {
		return id, nil
	}
	text := fmt.Sprintf("cannot tell which cluster to use: %s; correct --nodes, start the missing nodes, "+
		"or set --cluster-id to the ID that a restore or a recovery has printed", seen.Describe(urls))
	if s.Pin != "" {
		text = fmt.Sprintf("no node of cluster %s (--cluster-id or ONCED_CLUSTER_ID) responds: %s; correct --nodes, start the missing nodes, "+
			"or set the new ID after a restore or a recovery", s.Pin, seen.Describe(urls))
	}
	if len(silent) > 0 {
		text += " (no response: " + joinErrors(silent) + ")"
	}
	return "", Refuse(errors.New(text))
}

func hasCluster(seen []wire.Identity, clusterID string) bool {
	return slices.ContainsFunc(seen, func(id wire.Identity) bool { return id.Cluster == clusterID })
}

// bind chooses the cluster once, so that a command does not read or change the wrong one. It removes all other addresses
// from --nodes, and makes each later call name the cluster, because another node can take an address at any time.
func (c *ClusterFlags) bind(a *App) error {
	if c.bound {
		return nil // The shortened list could lead to another choice.
	}
	ctx, cancel := context.WithTimeout(a.Ctx, StatusTimeout)
	defer cancel()
	several := strings.Contains(c.Nodes, ",")
	s, err := c.survey(ctx, several || c.ClusterID != "") // A status takes a second if a member is down.
	if err != nil {
		return err
	}
	id, err := s.Choose()
	if err != nil {
		return err
	}
	if twins := s.Twins(id); twins != "" {
		return Refuse(errors.New(twins))
	}
	var urls []string
	for i, node := range s.Nodes {
		// An address that names no cluster could belong to any when it responds again.
		if seen := s.clustersAt(i); hasCluster(seen, id) {
			urls = append(urls, node.URL)
		} else if len(seen) > 0 {
			fmt.Fprintf(a.Stderr, "onced: skipping %s at %s, which belongs to cluster %s instead of %s\n",
				cmp.Or(s.Statuses[i].NodeID, "the node"), node.URL, seen[0].Cluster, id)
		}
	}
	if len(urls) > 0 { // Otherwise, the command reports why no node can serve it.
		c.Nodes = strings.Join(urls, ",")
	}
	c.ClusterID, c.named, c.bound = id, id, true
	if id == "" && several {
		c.named = wire.UnknownCluster // A node that responds late refuses the calls.
	}
	return nil
}

// Twins describes two addresses at which different processes run as the same node of the cluster, or returns "".
func (s Survey) Twins(clusterID string) string {
	first := map[string]int{} // by the node's name
	for i, status := range s.Statuses {
		if s.Errs[i] != nil || status.ClusterID != clusterID || startedAt(status) == 0 {
			continue
		}
		if j, ok := first[status.NodeID]; !ok {
			first[status.NodeID] = i
		} else if startedAt(s.Statuses[j]) != startedAt(status) {
			return fmt.Sprintf("%s and %s are different processes that both run as %s: one of them uses a copy of the data directory, "+
				"and retries that reach it can run again; stop the copy, and keep its directory", s.Nodes[j].URL, s.Nodes[i].URL, status.NodeID)
		}
	}
	return ""
}

// startedAt returns when the process that has sent a status was started, or 0 if it does not say.
func startedAt(s admin.ClusterStatus) onced.Instant {
	if i := slices.IndexFunc(s.Members, Named(s.NodeID)); i >= 0 {
		return s.Members[i].StartedAt
	}
	return 0
}

// StatusTimeout is longer than the time that a node waits for the other nodes.
const StatusTimeout = 1500 * time.Millisecond

// Named returns a function that reports whether a member has the ID.
func Named(id string) func(admin.Member) bool { return func(m admin.Member) bool { return m.ID == id } }

package server

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/wire"
)

const (
	listInterval = 3 * time.Second
	// listConfirmation is the time until the second check, which must agree before the finding begins or ends. Otherwise, a
	// node that is starting would cause an alert.
	listConfirmation = time.Second
)

// watchNodeList keeps the findings about the list of nodes and their certificates up to date until the context ends.
func (g *standaloneGateway) watchNodeList(ctx context.Context) {
	list := newNodeListChecker(g.settings.NodeList, g.newTransport(), func() string { return *g.token.Load() })
	reported, confirming := false, false
	for {
		problem, seen := g.checkNodeList(ctx, list)
		if ctx.Err() != nil {
			return
		}
		g.findings.Set(reports.NodeCertificate, list.CertificateProblem())
		pause := listInterval
		confirming = seen && reported != (problem != "") && !confirming
		if confirming {
			pause = listConfirmation
		} else if seen { // If no node responds, the list is as right or wrong as before.
			g.findings.Set(admin.FindingNodeList, problem)
			reported = problem != ""
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

// checkNodeList is like nodeListChecker.Check, but also reports that the gateway cannot choose a cluster.
func (g *standaloneGateway) checkNodeList(ctx context.Context, list *nodeListChecker) (problem string, seen bool) {
	err := g.cluster.Ready(ctx, true) // also lets a gateway without requests choose its cluster, and follow a restore
	cluster := g.cluster.ClusterID()
	problem, seen = list.Check(ctx, cluster)
	switch {
	case cluster != "":
		return problem, seen
	case err == nil:
		return "", false
	}
	return "this gateway has no cluster, so protected requests fail: " + onced.AsProblem(err).Detail, seen
}

// This part compares the list of nodes of a standalone gateway with its cluster.
//
// A list is wrong if an address belongs to another cluster, or if it covers no majority of the members. Every working
// cluster has a majority, so only a list that covers one is sure to contain a working node.
//
// Each check opens new connections, so it also finds the certificates that the gateway would reject after a restart.

const (
	// samples is how often an address is called to find out whether it is a load balancer.
	samples = 8
	timeout = 3 * time.Second // of a call
)

// nodeListChecker checks a list repeatedly. It is not safe for concurrent use.
type nodeListChecker struct {
	transport http.RoundTripper
	token     func() string
	addresses []*address
}

// address is an entry of the list.
type address struct {
	url string

	// These fields describe the latest check.
	names   []string // the nodes of the gateway's cluster that have responded
	members int      // the largest number that they have reported
	foreign string   // describes a node of another cluster that has responded
	unnamed bool     // something has responded without its name, such as a proxy that removes headers
	invalid error    // why its certificate was rejected

	// These fields outlast the time in which the address does not respond.
	last     string // the name in its latest response
	balancer bool   // several nodes have responded in one check
}

// newNodeListChecker returns a checker for the base URLs. token returns the current token, or "".
func newNodeListChecker(urls []string, transport http.RoundTripper, token func() string) *nodeListChecker {
	c := &nodeListChecker{transport: transport, token: token}
	for _, url := range urls {
		c.addresses = append(c.addresses, &address{url: url})
	}
	return c
}

// Check returns what is wrong with the list for a gateway that uses the cluster, or "" if nothing is known to be wrong.
// seen reports whether any node has named a cluster.
func (c *nodeListChecker) Check(ctx context.Context, cluster string) (problem string, seen bool) {
	for _, a := range c.addresses {
		*a = address{url: a.url, last: a.last, balancer: a.balancer}
	}
	c.sample(ctx, cluster, 1)
	if !c.majorityResponds() || len(c.addresses) == 1 {
		c.sample(ctx, cluster, samples-1)
	}
	var foreign []string
	for _, a := range c.addresses {
		if a.foreign != "" {
			foreign = append(foreign, a.foreign)
		}
	}
	if len(foreign) > 0 {
		return fmt.Sprintf("this gateway uses cluster %s, but %s; correct that node, or the gateway's nodes or cluster_id", cluster, strings.Join(foreign, ", and ")), true
	}
	i := slices.IndexFunc(c.addresses, func(a *address) bool { return len(a.names) > 0 })
	if i < 0 {
		return "", false
	}
	if c.majorityResponds() || slices.ContainsFunc(c.addresses, func(a *address) bool { return a.balancer || a.unnamed }) {
		return "", true
	}
	return c.coverage(c.members(ctx, c.addresses[i].url, cluster)), true
}

// CertificateProblem describes the certificates that the latest Check has rejected, or returns "" if there were none.
func (c *nodeListChecker) CertificateProblem() string {
	var rejected []string
	for _, a := range c.addresses {
		if a.invalid != nil {
			rejected = append(rejected, fmt.Sprintf("%s (%v)", a.url, a.invalid))
		}
	}
	if len(rejected) == 0 {
		return ""
	}
	return "this gateway cannot open new connections to " + strings.Join(rejected, ", ") + ": before you restart anything, " +
		"add the node's authority to the gateway's ca, or give the node a valid certificate for that address, and send SIGHUP"
}

// sample calls each address several times, or until it does not respond.
func (c *nodeListChecker) sample(ctx context.Context, cluster string, times int) {
	var calls sync.WaitGroup
	for _, a := range c.addresses {
		calls.Go(func() {
			for range times {
				response, err := c.get(ctx, a.url+"/healthz", "")
				if rejection, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
					a.invalid = rejection.Err
					a.unnamed = true // It can be any member, so the list may be complete.
				}
				if err != nil {
					return
				}
				response.Body.Close()
				a.record(response, cluster)
			}
		})
	}
	calls.Wait()
}

func (a *address) record(response *http.Response, cluster string) {
	id, ok := wire.IdentityOf(response.Header)
	name := response.Header.Get(wire.NodeHeader)
	switch {
	case !ok:
		a.unnamed = a.unnamed || response.StatusCode < 500 // A proxy without a node is like no response.
	case id.Cluster == "": // The node is starting.
	case id.Cluster != cluster:
		a.foreign = fmt.Sprintf("node %.64s at %s belongs to another cluster, %.32s", name, a.url, id.Cluster)
	default:
		if !slices.Contains(a.names, name) {
			a.names = append(a.names, name)
		}
		a.members, a.last, a.balancer = max(a.members, id.Members), name, a.balancer || len(a.names) > 1
	}
}

// majorityResponds reports whether a majority of the members has responded.
func (c *nodeListChecker) majorityResponds() bool {
	names, members := map[string]bool{}, 0
	for _, a := range c.addresses {
		members = max(members, a.members)
		for _, name := range a.names {
			names[name] = true
		}
	}
	return 2*len(names) > members
}

// members returns the members of the cluster, or nil if the node at url does not provide them.
func (c *nodeListChecker) members(ctx context.Context, url, cluster string) []admin.Member {
	response, err := c.get(ctx, url+"/v1/cluster", c.token())
	if err != nil {
		return nil
	}
	defer response.Body.Close()
	var status admin.ClusterStatus
	if json.NewDecoder(response.Body).Decode(&status) != nil || status.ClusterID != cluster {
		return nil
	}
	return status.Members
}

// coverage returns a problem if the list covers no majority of the voters.
func (c *nodeListChecker) coverage(members []admin.Member) string {
	// A single address can be a load balancer that always picks the same node.
	if only := c.addresses[0]; len(c.addresses) == 1 && !slices.ContainsFunc(members, func(m admin.Member) bool { return m.API == only.url }) {
		return ""
	}
	strangers := 0 // addresses that have never responded
	for _, a := range c.addresses {
		if a.last == "" {
			strangers++
		}
	}
	voters := 0
	var missing []string
	for _, m := range members {
		if !m.Voter {
			continue
		}
		voters++
		switch {
		case slices.ContainsFunc(c.addresses, func(a *address) bool { return a.last == m.ID }):
		case m.Role == "down" && strangers > 0: // It may have been down since the gateway started.
			strangers--
		case m.API != "":
			missing = append(missing, m.ID+" at "+m.API)
		default:
			missing = append(missing, m.ID)
		}
	}
	covered := voters - len(missing)
	if voters == 0 || 2*covered > voters {
		return ""
	}
	return fmt.Sprintf("this gateway's list of nodes covers only %d of %d members, so a failure that the cluster survives can stop the gateway; "+
		"add %s to nodes, and restart the gateway", covered, voters, strings.Join(missing, ", "))
}

// get does not reuse a connection, so that a load balancer picks a node for each call.
func (c *nodeListChecker) get(ctx context.Context, url, token string) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	r.Close = true
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	client := http.Client{
		Transport: c.transport, Timeout: timeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return client.Do(r)
}

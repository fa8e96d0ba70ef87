package remote

import (
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced/internal/wire"
)

// This file has the rules for choosing a cluster from what the addresses in a list of nodes say. The Go client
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

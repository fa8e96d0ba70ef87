package client

import (
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/onced/onced/internal/wire"
)

// This file has the rules for choosing a cluster. The clients of all languages share them: clients/vectors/clusters.json.

// sightings contains the clusters that were seen at each address of the list. A load balancer can show several.
type sightings [][]wire.Identity

// clusters returns the distinct clusters that satisfy ok.
func (s sightings) clusters(ok func(wire.Identity) bool) (ids []string) {
	for _, id := range slices.Concat(s...) {
		if ok(id) && !slices.Contains(ids, id.Cluster) {
			ids = append(ids, id.Cluster)
		}
	}
	return ids
}

// hasMajority reports whether more than half of the addresses belong to the cluster of id.
func (s sightings) hasMajority(id wire.Identity) bool {
	count := 0
	for _, seen := range s {
		if slices.ContainsFunc(seen, func(other wire.Identity) bool { return other.Cluster == id.Cluster }) {
			count++
		}
	}
	return 2*count > len(s)
}

// first returns the cluster that a caller starts with, or "" if none or several qualify.
func (s sightings) first() string {
	ids := s.clusters(s.hasMajority)
	if len(ids) == 0 {
		ids = s.clusters(func(id wire.Identity) bool { return id.Members >= len(s) })
	}
	return only(ids)
}

// next returns the cluster that replaces current, or "" if the caller stays with it. local means that current is a
// developer's single node.
func (s sightings) next(current string, local bool) string {
	if len(s.clusters(func(id wire.Identity) bool { return id.Cluster == current })) > 0 {
		return ""
	}
	ids := s.clusters(func(id wire.Identity) bool { return mayReplace(id, current, local) })
	if len(ids) > 1 {
		ids = s.clusters(func(id wire.Identity) bool { return mayReplace(id, current, local) && s.hasMajority(id) })
	}
	return only(ids)
}

// mayReplace reports whether a caller may switch to the cluster of id once current no longer responds.
func mayReplace(id wire.Identity, current string, local bool) bool {
	return wire.Descends(id.Cluster, current) || local && id.Members == 1 && !wire.Descends(current, id.Cluster)
}

func only(ids []string) string {
	if len(ids) != 1 {
		return ""
	}
	return ids[0]
}

// describe lists the clusters at each of the addresses.
func (s sightings) describe(nodes []string) string {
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

// onlyLoopback reports whether the list consists of one address on this machine.
func onlyLoopback(nodes []string) bool {
	u, err := url.Parse(nodes[0])
	if err != nil || len(nodes) > 1 {
		return false
	}
	ip, _ := netip.ParseAddr(u.Hostname())
	return ip.IsLoopback() || strings.EqualFold(u.Hostname(), "localhost")
}

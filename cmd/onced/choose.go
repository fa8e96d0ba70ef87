package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced"
)

// choice is the cluster that the addresses in --nodes stand for.
type choice struct {
	clusterID string // "" if no node has one
	tie       string // says why there is no clear choice; clusterID is then only the first candidate
}

// chooseCluster returns the cluster that most of the responding nodes belong to. Among equals, it prefers the only one
// that has a member for each address. A node that is listed twice counts once.
func chooseCluster(nodes []nodeAPI, statuses []onced.ClusterStatus, errs []error) choice {
	var ids []string
	names, urls, size := map[string][]string{}, map[string][]string{}, map[string]int{}
	most := 0
	for i, s := range statuses {
		id := s.ClusterID
		if errs[i] != nil || id == "" || slices.Contains(names[id], s.NodeID) {
			continue
		}
		if names[id] == nil {
			ids = append(ids, id)
		}
		names[id], urls[id] = append(names[id], s.NodeID), append(urls[id], s.NodeID+" at "+nodes[i].url)
		size[id], most = max(size[id], len(s.Members)), max(most, len(names[id]))
	}
	ids = slices.DeleteFunc(ids, func(id string) bool { return len(names[id]) < most })
	if large := slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return size[id] < len(nodes) }); len(large) == 1 {
		ids = large
	}
	switch len(ids) {
	case 0:
		return choice{}
	case 1:
		return choice{clusterID: ids[0]}
	}
	var parts []string
	for _, id := range ids {
		parts = append(parts, fmt.Sprintf("cluster %s has %s", id, english.WordSeries(urls[id], "and")))
	}
	return choice{ids[0], "the nodes in --nodes belong to different clusters, and none has more of them than the others (" +
		strings.Join(parts, ", ") + "): find out which cluster has your keys, and list only its nodes"}
}

// findTwins describes two addresses at which different processes run as the same node of the cluster, or returns "".
func findTwins(clusterID string, nodes []nodeAPI, statuses []onced.ClusterStatus, errs []error) string {
	first := map[string]int{} // by the node's name
	for i, s := range statuses {
		if errs[i] != nil || s.ClusterID != clusterID || startedAt(s) == 0 {
			continue
		}
		if j, ok := first[s.NodeID]; !ok {
			first[s.NodeID] = i
		} else if startedAt(statuses[j]) != startedAt(s) {
			return fmt.Sprintf("%s and %s are different processes that both run as %s: one of them uses a copy of the data directory, "+
				"and retries that reach it can run again; stop the copy, and keep its directory", nodes[j].url, nodes[i].url, s.NodeID)
		}
	}
	return ""
}

// startedAt returns when the process that has sent a status was started, or 0 if it does not say.
func startedAt(s onced.ClusterStatus) onced.Instant {
	if i := slices.IndexFunc(s.Members, named(s.NodeID)); i >= 0 {
		return s.Members[i].StartedAt
	}
	return 0
}

// dropStrays removes the nodes of other clusters from --nodes, so that a command does not read or change the wrong one. It
// refuses if it cannot tell which one is meant.
func (c *clusterFlags) dropStrays(a *app) error {
	nodes, err := c.nodes()
	if err != nil || len(nodes) == 1 {
		return err
	}
	ctx, cancel := context.WithTimeout(a.ctx, statusTimeout)
	defer cancel()
	statuses, errs := getAll[onced.ClusterStatus](ctx, nodes, "/v1/cluster")
	chosen := chooseCluster(nodes, statuses, errs)
	if chosen.tie != "" {
		return refusal{errors.New(chosen.tie)}
	}
	if twins := findTwins(chosen.clusterID, nodes, statuses, errs); twins != "" {
		return refusal{errors.New(twins)}
	}
	if chosen.clusterID == "" {
		return nil // The command reports why no node can serve it.
	}
	var urls []string
	for i, s := range statuses {
		switch {
		case errs[i] != nil: // It could belong to any cluster when it responds again.
		case s.ClusterID == chosen.clusterID:
			urls = append(urls, nodes[i].url)
		case s.ClusterID != "":
			fmt.Fprintf(a.stderr, "onced: skipping %s at %s, which belongs to cluster %s instead of %s\n",
				s.NodeID, nodes[i].url, s.ClusterID, chosen.clusterID)
		}
	}
	c.Nodes = strings.Join(urls, ",")
	return nil
}

package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced"
)

// choice is the cluster that the addresses in --nodes stand for.
type choice struct {
	ClusterID string // "" if no node has one
	Tie       string // says why there is no clear choice; clusterID is then only the first candidate
}

// ChooseCluster returns the cluster that most of the responding nodes belong to. Among equals, it prefers the only one
// that has a member for each address. A node that is listed twice counts once.
func ChooseCluster(nodes []NodeAPI, statuses []onced.ClusterStatus, errs []error) choice {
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
		names[id], urls[id] = append(names[id], s.NodeID), append(urls[id], s.NodeID+" at "+nodes[i].URL)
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
		return choice{ClusterID: ids[0]}
	}
	var parts []string
	for _, id := range ids {
		parts = append(parts, fmt.Sprintf("cluster %s has %s", id, english.WordSeries(urls[id], "and")))
	}
	return choice{ids[0], "the nodes in --nodes belong to different clusters, and none has more of them than the others (" +
		strings.Join(parts, ", ") + "): find out which cluster has your keys, and list only its nodes"}
}

// FindTwins describes two addresses at which different processes run as the same node of the cluster, or returns "".
func FindTwins(clusterID string, nodes []NodeAPI, statuses []onced.ClusterStatus, errs []error) string {
	first := map[string]int{} // by the node's name
	for i, s := range statuses {
		if errs[i] != nil || s.ClusterID != clusterID || startedAt(s) == 0 {
			continue
		}
		if j, ok := first[s.NodeID]; !ok {
			first[s.NodeID] = i
		} else if startedAt(statuses[j]) != startedAt(s) {
			return fmt.Sprintf("%s and %s are different processes that both run as %s: one of them uses a copy of the data directory, "+
				"and retries that reach it can run again; stop the copy, and keep its directory", nodes[j].URL, nodes[i].URL, s.NodeID)
		}
	}
	return ""
}

// startedAt returns when the process that has sent a status was started, or 0 if it does not say.
func startedAt(s onced.ClusterStatus) onced.Instant {
	if i := slices.IndexFunc(s.Members, Named(s.NodeID)); i >= 0 {
		return s.Members[i].StartedAt
	}
	return 0
}

// dropStrays removes the nodes of other clusters from --nodes, so that a command does not read or change the wrong one. It
// refuses if it cannot tell which one is meant.
func (c *ClusterFlags) dropStrays(a *App) error {
	nodes, err := c.NodeAPIs()
	if err != nil || len(nodes) == 1 {
		return err
	}
	ctx, cancel := context.WithTimeout(a.Ctx, StatusTimeout)
	defer cancel()
	statuses, errs := GetAll[onced.ClusterStatus](ctx, nodes, "/v1/cluster")
	chosen := ChooseCluster(nodes, statuses, errs)
	if chosen.Tie != "" {
		return Refuse(errors.New(chosen.Tie))
	}
	if twins := FindTwins(chosen.ClusterID, nodes, statuses, errs); twins != "" {
		return Refuse(errors.New(twins))
	}
	if chosen.ClusterID == "" {
		return nil // The command reports why no node can serve it.
	}
	var urls []string
	for i, s := range statuses {
		switch {
		case errs[i] != nil: // It could belong to any cluster when it responds again.
		case s.ClusterID == chosen.ClusterID:
			urls = append(urls, nodes[i].URL)
		case s.ClusterID != "":
			fmt.Fprintf(a.Stderr, "onced: skipping %s at %s, which belongs to cluster %s instead of %s\n",
				s.NodeID, nodes[i].URL, s.ClusterID, chosen.ClusterID)
		}
	}
	c.Nodes = strings.Join(urls, ",")
	return nil
}

// StatusTimeout is longer than the time that a node waits for the other nodes.
const StatusTimeout = 1500 * time.Millisecond

// Named returns a function that reports whether a member has the ID.
func Named(id string) func(onced.Member) bool { return func(m onced.Member) bool { return m.ID == id } }

package httpapi

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

// Membership identifies a node and its cluster. If Config.Cluster or Config.Admin implements it, every response names
// the cluster, and the API refuses the calls that are meant for another one.
type Membership interface {
	// Membership returns the node's name, the cluster's ID, and the number of members. The ID is "" if the node has no
	// cluster yet. It is called for every request and does not block.
	Membership() (node, clusterID string, members int)
}

// rejectOtherClusters names the node's cluster in the response, and refuses a request that names another one.
func (a *api) rejectOtherClusters(next http.Handler) http.Handler {
	m, ok := a.Cluster.(Membership)
	if !ok {
		if m, ok = a.Admin.(Membership); !ok {
			return next
		}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		node, cluster, members := m.Membership()
		h, values := w.Header(), []string{strconv.Itoa(members), cluster} // one allocation for both headers
		h[wire.MembersHeader] = values[:1:1]
		if cluster != "" {
			h[wire.ClusterHeader] = values[1:]
		}
		if r.URL.Path == "/healthz" { // Other responses have eight headers. With a ninth, their map would have to grow.
			h.Set(wire.NodeHeader, node)
		}
		named := r.Header[wire.ClusterHeader]
		i := slices.IndexFunc(named, func(id string) bool { return id != "" && id != cluster })
		if i < 0 {
			next.ServeHTTP(w, r)
			return
		}
		// The status is not 421, after which proxies and fetch repeat a request on their own.
		p := &onced.Problem{Code: onced.CodeUnavailable, Detail: otherCluster(node, cluster, named[i]), RetryAfter: time.Second}
		infoOf(w).outcome = "other_cluster"
		h.Set("Connection", "close") // A load balancer then picks a node again.
		wire.WriteRefusal(w, p, wire.Identity{Cluster: cluster, Members: members})
	})
}

// otherCluster explains why a node refuses a call for the cluster named.
func otherCluster(node, cluster, named string) string {
	switch {
	case cluster == "":
		return fmt.Sprintf("node %s has not found its cluster yet; nothing was done", node)
	case named == wire.UnknownCluster:
		return fmt.Sprintf("the caller does not know its cluster yet, and node %s belongs to cluster %s; nothing was done; "+
			"if this persists, set the caller's cluster ID", node, cluster)
	}
	return fmt.Sprintf("the call is for cluster %.40q, but node %s belongs to cluster %s; nothing was done; "+
		"check the caller's list of nodes and its cluster ID", named, node, cluster)
}

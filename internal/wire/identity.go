package wire

import (
	"net/http"
	"strconv"
	"strings"

	"github.com/onced/onced"
)

// The headers with which a node identifies itself in every response. A request can have ClusterHeader too. A node of
// another cluster then refuses it.
const (
	ClusterHeader = "Onced-Cluster" // the cluster's ID; missing if the node has no cluster yet
	MembersHeader = "Onced-Members" // the number of members; 0 if the node does not know them yet
	NodeHeader    = "Onced-Node"    // the node's name; only from /healthz
)

// UnknownCluster is the ClusterHeader of a caller that has found no node that names its cluster. Every node that reads
// the header refuses such a call.
const UnknownCluster = "unknown"

// Identity is what a node says about its cluster.
type Identity struct {
	Cluster string `json:"id"` // "" if the node has no cluster yet
	Members int    `json:"members"`
}

// IdentityOf returns the identity in the headers of a response. ok is false if there is none, because the response
// comes from a proxy, or a proxy has dropped the headers.
func IdentityOf(h http.Header) (id Identity, ok bool) {
	members, err := strconv.ParseUint(h.Get(MembersHeader), 10, 16)
	if err != nil {
		return Identity{}, false
	}
	return Identity{Cluster: h.Get(ClusterHeader), Members: int(members)}, true
}

// WriteRefusal sends the problem of a node that refuses a call for another cluster. The body repeats the node's
// identity, because a proxy may drop the headers.
func WriteRefusal(w http.ResponseWriter, p *onced.Problem, id Identity) {
	writeProblem(w, p, p.Code.Info().Status, EncodeProblem(p, ProblemForm{Cluster: &id}))
}

// DecodeRefusal returns the identity in an error response. ok is false unless it comes from WriteRefusal.
func DecodeRefusal(data []byte) (id Identity, ok bool) {
	var b problemBody
	if decodeResponse(data, &b) != nil || b.Cluster == nil {
		return Identity{}, false
	}
	return *b.Cluster, true
}

// IsClusterID reports whether s has the form of a cluster's ID: 32 hexadecimal digits in lower case.
func IsClusterID(s string) bool { return len(s) == 32 && strings.Trim(s, "0123456789abcdef") == "" }

// generation is the number of digits that a restore or a recovery replaces.
const generation = 8

// SuccessorID returns the ID of a cluster that is restored or recovered from the cluster old. It consists of the last
// 24 digits of old and the first 8 digits of the random ID fresh. So the ID alone shows where a cluster comes from,
// whichever release its members run.
func SuccessorID(old, fresh string) string {
	if !IsClusterID(old) || !IsClusterID(fresh) {
		return fresh
	}
	return old[generation:] + fresh[:generation]
}

// SameParent reports whether two clusters are the same, or were restored or recovered from the same cluster.
func SameParent(a, b string) bool {
	if !IsClusterID(a) || !IsClusterID(b) {
		return false
	}
	return a[:len(a)-generation] == b[:len(b)-generation]
}

// Descends reports whether the cluster id comes from the cluster old by one to three restores or recoveries.
func Descends(id, old string) bool {
	if id == old || !IsClusterID(id) || !IsClusterID(old) {
		return false
	}
	for shift := generation; shift < len(old); shift += generation {
		if strings.HasPrefix(id, old[shift:]) {
			return true
		}
	}
	return false
}

// ServiceHeader limits an operator's call to a service. In an import, it can also be AllServices.
const ServiceHeader, AllServices = "Onced-Service", "*"

package bootstrap

import (
	"fmt"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/store"
)

// RefusedError means that a node cannot start until an operator changes a setting, the data
// directory, or the cluster. Its message is one line that says what is wrong and what to do.
type RefusedError struct{ Err error }

func (e *RefusedError) Error() string { return e.Err.Error() }
func (e *RefusedError) Unwrap() error { return e.Err }

// Refusef returns a RefusedError with the message that fmt.Errorf creates.
func Refusef(format string, args ...any) *RefusedError {
	return &RefusedError{fmt.Errorf(format, args...)}
}

// startAfresh begins the advice for a data directory that cannot be used, but may hold the only copy of a key.
const startAfresh = "if the other nodes have a leader, move the directory aside, keep it, and start this node with"

// refuseFounder refuses --join for a node that has created a cluster of its own. It would keep running that cluster.
func refuseFounder(id store.Identity, join string) *RefusedError {
	return Refusef("--join is %s, but the data directory belongs to cluster %s, which node %s created and is the only member of. "+
		"If this is the original node, remove --join. To add a node, move this directory aside and keep it, "+
		"because it may hold the only copy of its keys, and choose a --node-id that no member has", join, id.ClusterID, id.NodeID)
}

// refuseWiped refuses a new data directory if the cluster has a member with the node's name.
func refuseWiped(self string, h Hello) *RefusedError {
	return Refusef("cluster %s already has a member %s, but this node's data directory is empty. "+
		"Check --data-dir. If it was wiped, start this node with --replace %s", h.ClusterID, self, self)
}

// refuseCreate refuses to create a cluster, because --cluster-id says that one exists.
func refuseCreate(clusterID string) *RefusedError {
	return Refusef("the data directory is empty, and no peer belongs to cluster %s (--cluster-id): "+
		"check --data-dir, its mount, and the ID; if the data of all nodes is lost, restore a backup", clusterID)
}

// refuseSplit refuses a new data directory if two peers belong to different clusters.
func refuseSplit(a, b Hello) *RefusedError {
	return Refusef("the peers belong to different clusters: %s at %s to %s, %s at %s to %s",
		a.NodeID, a.Address, a.ClusterID, b.NodeID, b.Address, b.ClusterID)
}

// refuseInvited refuses to create a cluster if a peer has already accepted an invitation to another
// one.
func refuseInvited(self string, h Hello) *RefusedError {
	return Refusef("node %s at %s was invited to cluster %s, but the data directory of %s, "+
		"which creates the cluster for these peers, is empty: it was wiped, or --peers has changed. "+
		"If no node of that cluster ever ran, move the data directories of all peers aside and start them again; "+
		"otherwise, start this node with --join", h.NodeID, h.Address, h.ClusterID, self)
}

// refuseForeign refuses a new data directory if a peer belongs to a cluster without this node.
func refuseForeign(self string, h Hello) *RefusedError {
	return Refusef("node %s at %s belongs to cluster %s, which has no member %s: "+
		"correct --peers, or start this node with --join %s instead",
		h.NodeID, h.Address, h.ClusterID, self, h.Address)
}

// refusePeers refuses to create a cluster with a peer that has other settings.
func refusePeers(self, h Hello) *RefusedError {
	if h.Join != "" {
		return Refusef("node %s at %s was started with --join %s, but this node, %s, was started with --peers %s: "+
			"all peers need the same --peers",
			h.NodeID, h.Address, h.Join, self.NodeID, formatPeers(self.Peers))
	}
	return Refusef("--peers differ: this node, %s, has %s, but node %s at %s has %s: the list must be the same on every node",
		self.NodeID, formatPeers(self.Peers), h.NodeID, h.Address, formatPeers(h.Peers))
}

// refuseKeys refuses to create a cluster whose members could not read each other's snapshots, or of which only some encrypt.
func refuseKeys(self, h Hello) *RefusedError {
	has := func(h Hello) string {
		if *h.FirstKey == "" {
			return "no --encryption-key-file"
		}
		return fmt.Sprintf("the first key %.40s", *h.FirstKey)
	}
	return Refusef("the encryption keys differ: this node, %s, has %s, but node %s at %s has %s: "+
		"give all peers the same key file, and start them again", self.NodeID, has(self), h.NodeID, h.Address, has(h))
}

// refuseAddress refuses to continue if a different node responds at the address of p.
func refuseAddress(p Peer, h Hello) *RefusedError {
	return Refusef("--peers has node %s at %s, but the node there is %s", p.ID, p.Address, h.NodeID)
}

// refuseCluster refuses a data directory whose cluster differs from that of the other members.
func refuseCluster(own string, h Hello) *RefusedError {
	return Refusef("this data directory belongs to cluster %s, but node %s at %s belongs to cluster %s: "+
		"the data directory or the address is another cluster's", own, h.NodeID, h.Address, h.ClusterID)
}

// refuseOldMember refuses to start beside a member whose release is too old.
func refuseOldMember(h Hello) *RefusedError {
	return Refusef("node %s at %s runs a release before %s, and this release cannot run beside it. "+
		"Start this node with its previous release or with %[3]s, and upgrade all nodes to %[3]s first; "+
		"or stop all older nodes, and start them with this release; see %s", h.NodeID, h.Address, admin.OldestRelease, admin.UpgradeGuide)
}

func refuseRemoved(id store.Identity) *RefusedError {
	return Refusef("node %s was removed from cluster %s. Unless another node has replaced it, "+
		"you can add it again: move its data directory aside, and start it with --join", id.NodeID, id.ClusterID)
}

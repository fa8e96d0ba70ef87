package cluster

import (
	"fmt"
	"time"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/admin"
)

// claimMemory is longer than the pause between two attempts of another cluster to reach its member.
const claimMemory = 15 * time.Second

// watchClaims reports that this node is a cluster of its own at the name and address of another cluster's member. That is a
// member that was rebuilt without its peers.
func (n *Node) watchClaims() {
	port, ok := n.link.(*peer.Port)
	if !ok || n.cfg.ClusterID != "" {
		return
	}
	every(n.ctx, time.Second, func() {
		text := ""
		if claim := port.LastClaim(); time.Since(claim.At) < claimMemory && len(n.memberList()) == 1 {
			text = fmt.Sprintf("%[1]s is the only member of cluster %[2]s, but cluster %[3]s has a member %[1]s at its address, so retries "+
				"that reach this node can run again. If it was rebuilt, stop it, move its data directory aside and keep it, and start it "+
				"with peers and --replace %[1]s. If the other cluster is an old one, stop its nodes", n.cfg.NodeID, n.ClusterID(), claim.ClusterID)
		}
		n.findings.Set(admin.FindingStrayNode, text)
	})
}

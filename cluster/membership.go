package cluster

// Membership returns this node's name, the ID of its cluster, and the number of members. The ID is "" and the number
// is 0 until the node knows them. It does not call other nodes.
func (n *Node) Membership() (node, clusterID string, members int) {
	return n.cfg.NodeID, n.ClusterID(), len(n.memberList())
}

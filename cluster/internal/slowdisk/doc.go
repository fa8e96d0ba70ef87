// Package slowdisk decides what a node does about slow disks. It depends neither on Raft nor on the network.
//
// A [Meter] times the durable writes of a node. When they are slow, the node asks the other voters for a [Report], and
// a [Survey] of these reports answers three questions: whether the cluster is better off without this node, who should
// lead instead, and how long an election needs.
//
// A leader steps aside only for a majority whose disks are several times faster, so leadership moves toward faster
// disks and cannot circle among slow ones. The slow node keeps its vote and its right to stand, because it may be needed
// again, and may have the longest log.
package slowdisk

// Package bootstrap finds the cluster that a node belongs to. A node either creates a cluster
// together with the peers in its settings, joins a running one, or returns to the cluster in its
// data directory.
//
// # Creating a cluster
//
// The peer with the smallest name creates the cluster, once every peer has reported that its data
// directory is new and that it has the same list of peers and the same first encryption key. These
// are the steps that are written to disk, in order:
//
//  1. The creator stores a new cluster ID (phase "creating") and invites the other peers.
//  2. Each peer stores the cluster ID (phase "invited") and accepts the invitation.
//  3. After all peers have accepted, the creator bootstraps Raft with them as the members.
//  4. Every node stores the phase "member" once it has Raft state.
//
// # Joining a cluster
//
// A node that joins stores the ID of the cluster (phase "joining") and asks a member to add it. The
// leader adds it as a learner.
//
// A node with Config.Replace also joins if its peers already run a cluster. It repeats its request
// until the leader agrees that the old member is dead and has removed it.
//
// # Invariants
//
//   - A list of peers creates at most one cluster.
//   - A node with Config.ClusterID never creates a cluster, and takes part in no other one.
//   - A data directory's identity is durable before another node relies on it.
//   - A node that has lost its data directory does not return as the same member, because it has
//     forgotten its votes. It has a new server ID (see peer.NewServerID), and the members refuse it
//     until the old one has been removed. An invitation names a server ID too, so that a late
//     one has no effect on a new directory.
//   - A node whose directory has an identity starts even if no other node responds. Package seat
//     decides whether it may take part in Raft.
//   - A node neither starts Raft nor joins while a member responds whose release is too old, and admits no such node.
//   - A node that has created a cluster and is still alone in it refuses Config.Join.
//   - A [RefusedError] ends the node. Its message is one line that says what to do.
package bootstrap

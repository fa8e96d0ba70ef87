// Package cluster runs a node of the cluster. A [Node] replicates the table of idempotency keys, and
// the values of the Redis port, with Raft. It implements [onced.Keeper] and [redistable.Values], and accepts
// every call, whether or not it is the leader.
//
// The calls of the key table, such as Reserve and Complete, are in package internal/keys, which knows nothing
// of Raft. Node embeds them, and its documentation lists them. A new call belongs there. Any other feature gets a
// type of its own with explicit inputs, instead of methods on Node.
//
// # Writes
//
// A call becomes a command (package fsm). The Retrier (package propose) repeats the command until
// its result is known. The Proposer batches it with others, and forwards the batch to the leader if
// necessary. Raft replicates the batch as one log entry, and the applier of each node applies the
// entry to the node's table. The leader's result is returned to the caller.
//
// # Reads
//
// The leader verifies that it still leads and returns the index of its last applied entry. The node
// waits until its own table has reached that index, and then reads the table. Completed records are
// final, so any node can replay them without the leader (spec §3.4). Concurrent reads share their call
// to the leader.
//
// # Other packages
//
// Package bootstrap finds the cluster when a node starts, package peer connects the nodes, package
// clock provides the cluster's time, and package store keeps everything on disk.
//
// # Invariants
//
//   - A write is acknowledged only after the leader has applied its entry, which is then on the
//     disks of a majority.
//   - A new leader serves only after it has applied all entries from earlier terms and has set its
//     clock.
//   - A node stops if its disk fails or stalls, if the log contains an unknown command, or if its
//     table differs from the majority's. It serves nothing after that. See compare.go.
//   - A node never drops an entry that it knows was committed. If the leader lacks one, the node
//     leaves Raft and stays up to report it. See historyGuard.
//   - Raft's leadership notifications are received by a goroutine that never blocks, because Raft's
//     main loop waits for it.
//   - The leader changes the membership one node at a time, and only if a majority of the remaining
//     voters responds, unless an operator forces the change.
package cluster

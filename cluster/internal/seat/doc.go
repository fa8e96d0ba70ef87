// Package seat keeps copies of a node out of its cluster, and lets the node itself move to another address.
//
// A copy of a data directory has the member's server ID, but not its later votes and entries. If it voted, keys could be
// lost. Nothing in the directory tells a copy from a node that has moved, so an operator must say which it is ([Move]).
//
// Each node has a [Guard]. It regularly exchanges a description of its process with every address at which a member may be.
// From the responses, it decides whether its own node may take part in Raft, where moved members are, and what to report.
//
// # A move
//
//  1. [Move] checks the old address, and stores the consent for exactly the new one in the data directory.
//  2. At its start, the node checks the old address again, and announces itself to the members and its peers.
//  3. Each member calls the new address back, and sends Raft's messages there. This needs no leader.
//  4. The leader stores the new address in the membership ([Guard.NextChange]).
//
// A node needs no consent if it is the only voter, or if its old address still leads to its own process.
//
// # Invariants
//
//   - A node that is held sends and receives no message of Raft, and its process remains held until it ends.
//   - A directory that was found to be a copy remains held after a restart, until an operator moves it.
//   - Two processes are reported only if they have provably run at the same time. A restart is never reported.
package seat

// Package catchup makes sure that a member that is far behind catches up, without endangering the other members.
//
// Such a member needs a copy of the leader's table, which Raft sends as a snapshot, and then all log entries that were
// written during the copy. Raft alone would delete those entries, and send one copy after the other.
//
// On the sender, [Tracker.Transport] observes the progress of each member, and [Tracker.Logs] keeps the entries that a
// member still needs. The sender asks the other voters to keep them too, because one of them may be the next leader. A
// deposed leader finishes its copy.
//
// The Tracker gives up on a member that stalls, or if this node runs short of room. It then ends the transfer, releases
// the log, reports why, and pauses before the next copy.
//
// On the receiver, a copy blocks Raft's main loop. The [Receiver] responds to other messages in the meantime, and ends
// a copy whose sender has stalled.
//
// Nothing here is stored. After a restart, a node keeps the log again as soon as the sender asks it to.
package catchup

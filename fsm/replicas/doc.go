// Package replicas decides whether the tables of a cluster's nodes differ. It does no I/O.
//
// There are two comparisons. The leader always compares the checksums of what the nodes have written, with a [Tally].
// If they differ, the cluster stores an [Incident]. That cannot show damage to a row that nothing writes again, so an
// operator can also [Compare] what the nodes store.
//
// These rules prevent false alarms:
//
//   - A node that does not respond, or that reports a mark which the leader does not remember, differs from nobody.
//   - Checksums are compared only at the same entry of the log.
//   - A stored key differs only if it stays the same on each node while the nodes pass each other in the log.
package replicas

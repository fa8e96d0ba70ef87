// Package setupcmd contains the commands that set up a cluster and its services: init, install, deploy, connect, reconnect,
// retire, renew, and token replace.
//
// They work on the setup folder, which the operator keeps off the nodes. It has the authority's key, the operator's token, and
// a folder for each node and each service. Such a folder holds ordinary settings and secrets, which install copies to a
// machine. Operators can edit them in either place, so a later command changes only what it is about.
//
// # Invariants
//
//   - Only init creates a cluster. It stores the new ID in the first node's data directory, which is in no folder. All
//     settings contain that ID, so no saved folder can create the cluster again.
//   - A folder or a machine changes its cluster only to one that comes from the same keys. See follows.
//   - No command replaces a service's secret or tenant, or removes an encryption key.
//   - Commands write the setup folder only with save, whose revisions let install refuse an older copy.
package setupcmd

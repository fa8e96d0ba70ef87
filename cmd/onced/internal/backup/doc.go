// Package backup saves a cluster's table on a schedule, in a directory or an S3 bucket.
//
// Every node runs a [Scheduler], which lists the [Destination] regularly. Time is divided into intervals. The leader
// makes a backup if neither the destination nor another member has one from the current interval. The names of the
// files are the only durable state, so the schedule survives elections and restarts. A leader that cannot reach its
// predecessor can make a second backup in an interval, which does no harm.
//
// Invariants:
//
//   - A file with the name of a backup is complete.
//   - A backup counts only after it has been read back and verified. Until then, there is a file whose name has the
//     additional suffix .partial.
//   - A node deletes backups only after it has verified a new one, and only those of its own cluster that precede the
//     new one in the log. Neither a wrong clock nor two nodes that work at once can therefore delete the last backup.
//   - Files with other names are never read or deleted.
package backup

// Package store keeps a node's data on disk: Raft's log, its term and vote, the key table, snapshots, and the node's
// identity.
//
// [Open] opens a data directory. Raft gets [Dir.Logs], [Dir.Stable], and [Dir.Snapshots]. The state machine writes
// committed entries to [Dir.Table], which everything else reads. The layout of a data directory:
//
//	LOCK              locked while a process uses the directory
//	identity.json     the node that the directory belongs to
//	address.json      where the node may run; see AddressRecord
//	COMMITTED         the last entry that is known to be committed; see CommitMark
//	<note>-<id>.json  the terms of compacted entries, the last purge, and whether the cluster has lost entries; see Note
//	kept-*.backup     a table that a snapshot has replaced without proof that it has the same keys
//	CURRENT           the name of the current table
//	table-<n>/        the key table (Pebble, without a write-ahead log)
//	raft/log/         Raft's log, in segments, and zeros for the next one; see raftlogsegment.go
//	raft/stable.db    Raft's term and vote (bbolt)
//	snapshots/<id>/   meta.json, and the received data of a snapshot until it is restored
//	UNFINISHED        exists while a restore, a recovery, or a migration is incomplete
//	ballast-<n>.tmp   space for when the disk is full; see Dir.KeepBallast
//	*.tmp             unfinished files, which the next Open removes
//
// # How the parts work together
//
// The table does not need a write-ahead log, because Raft's log contains the same entries. Each batch that is
// committed to the table includes the index of its last entry. After a crash, the table may be at an earlier index,
// and Raft reapplies the entries that follow it.
//
// Taking a snapshot copies no data. It flushes the table and records its index, so that Raft can delete older entries
// from the log. The table's files are sent only when another node needs the snapshot.
//
// With Options.Keys, the table's files and the log's entries are encrypted; see encryption.go. Table.Purge and
// LogStore.StartSegment remove the bytes of what was overwritten or deleted.
//
// # Durability
//
// These calls return after their effect is durable: LogStore.StoreLogs, Append, and DeleteRange, StableStore.Set,
// Dir.SetIdentity, Dir.Restore, and Close of a snapshot sink. Two writes become durable later: Tx.Commit with the
// next flush, and the term of a vote together with its candidate (raft#661). Entries can be read while their sync is
// running.
//
// If a write fails or takes longer than Options.StallLimit, the store calls Options.Fatal and stops writing. After a
// failed fsync, the page cache cannot be trusted, and a leader with a stalled disk would prevent an election
// (raft#503, raft#614, raft#683).
//
// # Invariants
//
//   - The table on disk is never behind the newest snapshot, unless that snapshot was received from another node and
//     has not been restored yet. Open then restores it.
//   - Raft's log has no gaps and begins no later than the entry after the newest snapshot.
//   - Open returns ErrDamaged if an acknowledged entry, term, or vote is missing or has changed. A crash can leave
//     only the last append incomplete, and Open discards it.
//   - A snapshot's data may be newer than its index, but never older.
//   - Memory use has a limit that does not depend on the number of records or memos.
package store

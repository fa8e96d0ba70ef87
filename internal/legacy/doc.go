// Package legacy reads the data of the first release, commit 1021528, whose feature level is 1. It never changes that
// data. Package store writes what it reads in today's format, for onced migrate and onced restore.
//
// A data directory of level 1 differs from today's in these files:
//
//	identity.json    has no server ID, because Raft knew a node by its name
//	table-<n>/       has the same keys, but another encoding of rows and of the table's state
//	raft/CURRENT     names the log: log.db or wal
//	raft/log.db      the log of the kind bolt (raft-boltdb)
//	raft/wal/        the log of the kind wal (segments of raft-wal)
//	raft/stable.db   has each of Raft's values under its own key
//
// # Why the log is migrated too
//
// Each node is migrated alone, and a stopped node cannot know which of its last log entries were committed. Applying
// them could keep what the cluster has dropped, and dropping them could lose acknowledged keys. So a migration keeps
// the log, the term, and the vote, and Raft decides as after any restart.
//
// The migrated nodes therefore still apply entries of level 1. Some commands had other effects then, and clients have
// already seen those effects. [Dir.ReadLog] marks these entries, and [Apply] runs them by the rules of level 1.
//
// # Invariants
//
//   - Converting a row and applying an entry can happen in either order, with the same result. Nodes whose tables were
//     at different entries thus end up identical.
//   - Damage is an error that wraps disk.ErrDamaged. Only an incomplete last append to the log is ignored, because it
//     was never acknowledged.
package legacy

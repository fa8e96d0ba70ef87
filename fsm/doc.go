// Package fsm implements the table of idempotency keys, and of the values of the Redis port, as a
// deterministic state machine. Every node applies the same log entries, so every node has the same
// table. docs/spec.md §2 has the state diagram of a key.
//
// [Apply] runs the commands of a log entry. Each command reads and writes the table through a [Tx], and returns a [Result].
// Package store implements Tx on disk, and package fsmtest in memory. The table has:
//
//   - a [Row] for each key and step, a guardRow for each value of a guard, an orderRow for each order in question, and a nameRow
//     for each name of operations that are being resumed;
//   - a [stored.Memo] for each request and each once_per that is remembered after its row has ended, which [Memory] counts;
//   - the decisions of operators, counters for each tenant, and [Meta] with the [Routes] of gateways;
//   - a [Value] for each key of the Redis port, and a [Session] for each node, which makes its writes safe to repeat.
//
// Start with the list of phases in reserve.go, which decide whether an operation starts. holder.go has the calls that
// end it, and operator.go those of operators. keeper.go converts the requests of a [onced.Keeper] to commands, and problem.go
// converts refusals to errors.
//
// These rules keep the nodes identical:
//
//   - The package does not read a clock, do I/O, start goroutines, iterate over maps, or use random
//     numbers. TestPurity checks the imports.
//   - The time is the largest stamp of all entries so far. Nothing else determines whether a lease,
//     a retention period, or a tombstone has ended.
//   - Encodings are canonical: equal rows have equal bytes.
//   - Nodes compare a checksum of all writes in their order, so even a redundant write is part of what a command does.
//   - A command that is refused does not change the table, unless it is a reserve. That keeps what it has found out, such as the
//     fingerprint of an imported record, that a step may have run during a gap, or the answer about an order.
//   - An error, as opposed to a refusal, means that the node must stop, because its table could
//     differ from the others.
//
// During an upgrade, nodes of two releases apply the same entries. Each release must therefore apply an
// entry of a given version in the same way. The version is the cluster's feature level, which the leader
// raises when the members support a higher one. Every change to the log or the table increases [Version]:
//
//   - A change of what a command does, such as a new field in a Row, takes effect only in entries of the
//     new version.
//   - Nodes do not propose a new kind of Command, or set a new field of Command itself, before the
//     cluster has the new level. Older nodes would stop when they read it.
//
// Rows without the new field keep their encoding, and DecodeRow continues to read it. The flags of Row and Extra are all
// in use, so a row with the field gets a new version, as for [Named]. Fields that few rows need belong in [Extra].
//
// The long check differential compares this package with its last release; see docs/internals/testing.md.
package fsm

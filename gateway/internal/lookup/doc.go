// Package lookup asks the upstream whether an operation has happened, and settles unknown outcomes (docs/lookups.md). It
// never runs an operation, holds no reservation for one, and does not respond to clients.
//
// A [Query] sends a lookup and reads its response (query.go), which it checks with a decoy (decoy.go). It needs no cluster.
//
// [Settler.Settle] takes the operation's lock (lock.go), sends the query, and decides what the response proves (settle.go).
// It has three callers:
//
//   - A duplicate records the finding with its own reservation, in package gateway, so that it can take over.
//   - The [Resolver] looks up operations in the background (resolver.go).
//   - [Resolver.SettleBlockers] looks up the operations for which a guard has refused a request (blocker.go).
//
// An [Order] is the lookup of a route with pays (order.go). It runs before an attempt, or for the Resolver (payment.go). The
// cluster judges its result.
//
// # Invariants
//
//   - "Not found" settles an attempt only if it could no longer be running when the lookup began, by the cluster's clock.
//   - "Found" counts only if the upstream does not also find a key that nobody has used.
//   - A lookup by key goes only to the service that received the attempt (Deps.Owns).
//   - A finding is recorded with the token of the attempt that was looked up, so it never settles a later one.
package lookup

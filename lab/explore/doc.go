// Package explore searches all orders of events in a small simulated world for one that breaks a
// guarantee of onced.
//
// The world has one idempotency key, two callers behind gateways, and a service that charges. Calls
// to the cluster are delayed, repeated, or lost. Connections break while the service continues.
// Gateways crash, leases and retention periods end, an operator settles records, another gateway
// looks up unknown operations in the background, and the clock of a new leader is ahead. Package fsm
// decides each command, and package protect decides the next step of each gateway, so the search runs
// the production code, not a model of it.
//
// Three scenarios also have a gap, which can open at any moment: the table is restored to an earlier
// one, or an operator accepts a change that moves the key to another scope. In one of them, lookups
// find the operation of another account. These scenarios end before the gap does.
//
// The search begins with the shortest histories and stops at the first one that breaks an
// invariant. It returns that history as a list of sentences. These are the invariants:
//
//   - With on_lapse: hold, the service charges at most once for each key.
//   - With on_lapse: retry, the service never charges for two different payloads with one key. While
//     the outcome of an attempt is unknown, the service never receives the attempt's number again.
//   - A completed record does not change before its retention ends.
//   - Every stored response came from the service, for this account, key, and payload.
//   - Each reservation has a holder or will be canceled, unless a gateway has crashed.
//   - A gateway sends a request to the service at most once.
//
// A key that is used again after its retention period counts as a new key.
//
// # Lookups and steps of clients
//
// A second world, in the files app*_test.go, has a service that uses a client instead of a gateway. Its operation has
// either a lookup, which duplicates and a poller run, or up to three steps. The faults are the same, and the provider can
// carry out a call as late as the timeout allows. Package fsm decides each command, and package protect the calls for each
// record. The handling of questions and the handler with its steps are a model. These are the invariants:
//
//   - An operation or a step with on_lapse: hold has at most one effect, and a stored success has had its effect.
//   - No step starts for an attempt that was taken over. None starts while another is unknown, except that a step with
//     on_lapse: retry runs again on the way to the lookup of a later one.
//   - An operation that has started a step keeps its key until it is completed. Its steps expire with it.
//   - The history of a record has each attempt that had an effect, and does not call it not_executed.
//   - The tenant's counts match the table.
//   - Once the faults end, two retries complete the operation, unless no lookup can settle it.
//
// # Guards
//
// A third world, in the files order*_test.go, has two or three keys for one order with once_per or one_at_a_time. They arrive
// at gateways, or at a service whose operation has a lookup or steps. The provider can also decline a payment, and an
// operator can allow another one. Time passes in periods of one lease. These are the invariants:
//
//   - With once_per, only one key has an effect while its record lasts, unless an operator has allowed another.
//   - The provider never works for two keys at the same time.
//   - A refusal does not change the record of its key, and shows no record. Storing a response is never refused.
//   - The row of a guard has only records that it counts, so it ends with them.
//   - Once all outcomes are settled, a new key runs if no key had an effect. That excludes declines after a takeover with
//     on_lapse: retry, and after a restore.
//
// # Orders with a lookup
//
// A fourth world, in pays_test.go, has up to three requests with pays. Each can stop at any point for any time, and can
// respond with a status that hides its charge. Payments can be pending and fail later. Package fsm decides each command, and
// the caller is a model without steps. Instead of faults, the number of periods is limited. These are the invariants:
//
//   - No attempt reaches the provider while a payment stands or is pending.
//   - A question or a refusal leaves an unused key unused, and a key that the answer paid has settled never replays.
//   - With proof, one later request settles all outcomes, and runs unless the order is paid.
//
// # Remembered requests
//
// A fifth world, in the files memory*_test.go, has requests that arrive during a month. Time jumps to the end of a retention,
// to day 29, and to both sides of the end of day 30. The sweeper runs at any moment, or never. An operator forgets, allows, or
// erases a key, the leader sets a limit, and the feature level rises. Package fsm decides each command on an fsmtest.Table.
// An oracle that follows the specification decides each reserve too. Instead of faults, the numbers of runs and of an
// operator's actions are limited. These are the invariants:
//
//   - Each request runs, is refused, or is replayed as the specification prescribes.
//   - The cluster forgets a day only if it is too old or exceeds the limit, and never remembers it again.
//   - Once the sweeper has caught up, the cluster remembers no more than its limit.
//
// # Running the search
//
// With the tag exhaustive, the tests search all histories with up to 3 faults, or about 2 in the other worlds. A gap counts as one.
// ONCED_EXPLORE_FAULTS sets another limit, which is at most 4 with a gap. Each additional fault makes
// the search take about three times as long. A nightly run searches for about 10 minutes:
//
//	ONCED_EXPLORE_FAULTS=6 go test -tags exhaustive -run 'TestSearch$' -timeout 1h -v ./lab/explore
//
// TestSearchFindsBugs proves that the search can fail: it plants bugs in the production code and
// expects a violation for each.
//
// # How the search stays small
//
// Time moves only to the next moment at which something changes. A call to the cluster is decided
// immediately unless it is delayed, which counts as a fault. [Faults] limits the number of faults
// of each kind.
//
// Two states are the same if they differ only in the time at which they were reached, or in the
// names of callers, tokens, and owners. TestEqualStatesHaveEqualFutures verifies this. The search
// remembers a 64-bit hash of each state. With 10 million states, the probability that it skips a
// state because two hashes are equal is below 1 in 100,000.
package explore

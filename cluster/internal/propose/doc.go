// Package propose gets commands into the Raft log, from any node, and returns their results. It
// depends neither on Raft nor on the network: the log and the connection to the leader are
// interfaces.
//
// [Proposer.Do] proposes a command once. [Retrier.Submit] repeats that until the result is known or
// the caller's deadline has passed, and cancels reservations that the caller may not know about.
//
// # Results
//
// Do has one of three results. Either the command was applied, and Do returns its result. Or it was
// not applied, and this call will never add it to the log ([ErrNotApplied]). Or it is unknown
// whether it was or will be applied ([ErrUnknown]). Do returns ErrNotApplied only in these cases:
// the command was still in this node's queue, it was never sent, the leader or the log says so, or
// the state machine found that its deadline had passed.
//
// # Batching
//
// Commands wait in a queue. The leader combines them into one log entry. A follower combines them
// into a frame, which it forwards to the leader, whose queue they enter together. If nothing is in
// flight, a command leaves immediately. Otherwise, a full batch can leave at any time, but a
// partial one only while fewer than maxPartialBatches are in flight, and on the leader only after
// the previous entry is stored. This makes the batches large under load and keeps the latency below
// that of two entries.
//
// A leader accepts a frame only in the term that the frame was sent in, and never forwards its
// commands again. An expire command is the only one of its entry. Commands that may begin new
// work have their own limit in the queue, so that a flood of them never causes a holder's command to
// be refused.
//
// # Deadlines
//
// After a caller has received 503, its reserve must not be applied. Every command therefore has a
// deadline in cluster time, not_after. The leader removes expired commands from its queue, and the
// state machine ignores them. The node that received the call sets the deadline, and nothing
// extends it, however long a frame takes to arrive.
//
// A follower does not know the cluster's time exactly, but it knows a lower bound: the leader's
// replies contain its time L. When d has passed since a reply arrived, the leader's time is at
// least L + 0.99·d. If the caller waits for another b, the follower sets not_after = L + d + b.
// This has the following consequences:
//
//   - The deadline is at most 1 percent of d + b too late. With d ≤ 20 s and b ≤ 10 s, that is 0.3
//     seconds. The cluster remembers canceled owners for much longer (fsm.CancelMemoryMs), so a late
//     reserve finds its owner canceled.
//   - The deadline may be too early by the time that the reply took to arrive. The leader then
//     responds with TOO_LATE and its current time.
//   - A lower bound is only valid in its term. If there is none, or if it is older than 20 s, the
//     follower first sends an empty frame to get the time.
//
// A leader can also stall after it has stamped an entry and before it appends it. If another leader
// is elected, the entry is lost. If not, the log's later stamps are larger, and the state machine
// ignores the command or finds its owner canceled.
//
// # Cancellation
//
// If the outcome of a reserve is unknown, a reservation may exist that no caller holds. If this
// node has generated the owner, the Retrier cancels it in the background, unless the reserve was
// granted in the end. This is also necessary if a later call to Do was refused: the earlier command
// may still arrive after the other holder has released the key. If the caller has supplied the
// owner, the caller must cancel it (spec §3.7). Submit then returns an error instead of the
// refusal, because a refusal would suggest that there is nothing to cancel.
package propose

// Package protect runs one protected operation on a [onced.Keeper]: it reserves the key, confirms
// the reservation before the operation starts, renews the lease, and records the outcome. The
// gateway and the net/http middleware are adapters around it.
//
// The package has two parts. [State] is a pure state machine without a clock or I/O: it determines
// the next [Step] from the result of the last one. [Operation] performs the steps. Because State
// makes every decision, a test can explore all orders of events without running a gateway (see
// package lab/explore).
//
//	Reserve ──granted──▶ Run ──executed──────▶ Complete ──recorded──▶ Done
//	   │  ▲               │ └──not executed──▶ Release ──────────────▶ Done
//	   │  │               └────unknown───────▶ Report ───────────────▶ Done
//	   │  └─not executed─┐
//	   └─outcome unknown─▶ LookUp ──executed──▶ Complete
//
// During a gap, in which the Keeper may lack the records of operations that ran, Ask comes between Reserve and Run:
//
//	Ask ──not executed, and the gap is quiet──▶ Confirm ──▶ Run
//	 ├───executed─────────────────────────────▶ Complete
//	 ├───executed, but for which account?─────▶ Report
//	 └───anything else────────────────────────▶ Release
//
// A service that looks its operations up itself leaves these decisions to the Keeper, which asks it a question:
//
//	Reserve ──question──▶ Answer ──▶ Reserve
//
// Invariants:
//
//   - Each operation reaches Run at most once, and only if its lease has never expired since the
//     reservation was granted.
//   - An operation that is known to have happened is recorded and never runs again. If its reservation is lost and no
//     other attempt holds one, the package reserves the key again, only to store the response. An operation with
//     steps is the exception: its steps are recorded, and a retry resumes it.
//   - Only an explicit refusal by the Keeper ends a reservation. After any other error, such as a rejected credential,
//     the call is repeated.
package protect

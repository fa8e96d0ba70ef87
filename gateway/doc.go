// Package gateway is a reverse proxy that makes the operations of a service happen once, without
// changes to the service. It works with any [onced.Keeper].
//
// # Request path
//
//  1. [Gateway.ServeHTTP] serves the gateway's own paths (asyncstatus.go), and finds the route for all
//     other requests ([routes.Settings.Match]). pass forwards requests that are not protected
//     (unprotected.go).
//  2. protect handles a protected request (operation.go). identify reads the body and determines
//     the tenant, the key, and the fingerprint. With authorize, it first asks the service about the caller (authorize.go).
//     A payment without a key gets an invented one, unless it can share the attempt of an equal request (pays.go).
//  3. round waits for the route's breaker, takes a slot, and reserves the key (admission.go). Package
//     internal/admission decides whether a refused request waits for another round. If the outcome of
//     an earlier attempt is unknown, it may look up the operation (lookup.go). During a gap, it
//     also asks the service before a reservation counts. If a token identifies the account,
//     the gateway then looks for the key under other issuers (accountchanges.go).
//  4. The result is a replay (replay.go), an error, or a reservation. start runs the operation. If
//     the client prefers an asynchronous response, it sends 202 (async.go).
//  5. run sends the request to the upstream once and receives the response (run.go). finish records the
//     outcome and sends the response to the client. stream does both for a response that is too large for a
//     record, or an event stream (stream.go). A route without a lookup also keeps a response after its timeout.
//
// A gRPC call takes the same path. grpc.go contains what differs: how its request is read, its outcome, and
// the form of its responses.
//
// A route with mode: observe or emergency has none of the invariants below. Its requests pass like unprotected ones, while
// another goroutine records them (observe.go).
//
// Package internal/lookup sends lookups and settles unknown outcomes, also in the background and for the operations that
// block a guard. It receives only the values that it needs, and never an operation or the Gateway. What needs the
// reservation stays here: the takeover by a duplicate, and the question during a gap (lookup.go). Package
// internal/outbound builds the requests to the upstream for both, and filters the headers of its responses.
//
// Other subpackages handle the configuration (routes), the connections to the service (upstream), the
// format of errors and replays (contract), gRPC's protocol (grpcwire), the keys and the issuers of tokens (jwks,
// issuers), the calls that identify a caller (authorize), and the storage of large responses (blob). Package
// protect decides when an operation may run and how its outcome is recorded. The Go middleware uses
// it too.
//
// # Invariants
//
//   - A protected request is forwarded only with a reservation for exactly this attempt. If the cluster cannot
//     decide, the client receives 503, and nothing is forwarded.
//   - With authorize, a caller learns nothing about a key, and reserves none, unless the service has accepted it.
//   - During a gap, a route with a lookup forwards a request only if the service has not found its operation, at a time
//     when no attempt from before the gap could be running.
//   - A reservation allows one request to the upstream. Neither this package nor net/http retries it.
//   - A key is released only if the upstream certainly did not execute the operation.
//   - An outcome is recorded before the client has the complete response. If this takes too long, the client
//     receives outcome_unknown, and the gateway continues to record the outcome in the background.
//   - An operation runs to its end and is recorded even if the client disconnects.
//   - A truncated response is never stored or forwarded as if it were complete.
//   - Limits reject a request only before its key is reserved. The outcome of an operation is always
//     recorded. Its response waits for memory, which neither requests nor replays can take (memory.go).
package gateway

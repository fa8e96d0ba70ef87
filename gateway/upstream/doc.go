// Package upstream sends requests to the service behind the gateway. It determines whether a failed
// request may have been processed, and whether a response may be truncated.
//
// [Client.Send] is for requests that must not run twice. It returns a [*NotSentError] if the upstream
// certainly did not process the request. After any other error, it may have. [Client.RoundTrip] is
// for requests that are not protected.
//
// Invariants:
//
//   - A request with side effects is sent at most once. Go's transport retries some requests on its
//     own, so they get a connection of their own (see [Client.Send]).
//   - On Linux, a closed connection does not hold on to its port.
//   - Headers that belong to a single connection are never forwarded, in either direction ([EndToEnd]).
//   - [HasMarkedEnd] detects a response that ends when its connection closes, because it may be truncated.
package upstream

// Package authorize asks a service who the caller of a request is (docs/authorize.md).
//
// A [Client] sends the caller's headers to an [Endpoint], and reads the account from a [Source] in the response. It
// caches grants, and shares a call among the requests that would send the same one.
//
// Invariants:
//
//   - Only a grant of the service is a grant. A timeout, a redirect, or a response without the account is an error.
//   - A response counts only for requests that would send exactly the same call, and that arrive within
//     [Client.Cache] after it was sent.
//   - A grant counts only if the endpoint has recently refused a call without credentials for the same host.
//   - The cache contains no credentials, only their digest.
package authorize

// Package outbound builds the requests that the gateway sends to the upstream, and decides which parts of a response are
// forwarded and stored. Operations and lookups share it, so that the upstream sees the same request from both. It sends
// nothing and has no state.
package outbound

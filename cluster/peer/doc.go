// Package peer connects the nodes of a cluster. Each node has one [Port], which carries Raft's
// connections and the calls of everything else. Connections use mutual TLS, or cleartext on
// loopback.
//
// # Connections
//
// A connection begins with a preface: its kind (Raft or calls), the caller's cluster and server ID,
// and the server ID that the caller expects. The other node accepts or refuses it before any other
// data is exchanged. Calls are HTTP/1.1 requests, and [Mux] routes them to their handlers.
//
// # Invariants
//
//   - A Raft connection is refused if the nodes belong to different clusters, or if an unexpected
//     node responds. A vote or log entry therefore never reaches the wrong node.
//   - Call never sends a request twice. After ErrNotSent, the other node has not seen it and never
//     will. After a *StatusError, the other node has responded. After any other error, the outcome
//     is unknown.
//   - Host names are resolved for each connection, because a container may restart with a different
//     IP address.
//   - Connections that have not finished their handshake cannot keep members out: newer ones
//     replace them.
//   - A reload never cuts a node off from a member that it could connect to. After a reload, no connection
//     relies on a secret or an authority that it has removed.
//   - Raft's main loop handles heartbeats (hashicorp/raft#695).
//   - Close leaves no connection and no goroutine behind.
package peer

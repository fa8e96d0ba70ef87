// Package remote calls a cluster through its HTTP API. The Go library, a gateway without a node, and the commands use it.
//
// A [Client] chooses one cluster, prefers its leader, combines concurrent calls into batches, and repeats a call at the
// next node until its outcome is known. It also decides whether a failed call may have reached a node, which says
// whether an operation may run.
//
// The tests of these rules are in package client, where they also cover the middleware's use of them.
package remote

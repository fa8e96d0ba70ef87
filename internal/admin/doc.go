// Package admin is the vocabulary of operators: the status and health of a cluster, its encryption and API tokens, the
// history of keys, searches, imports, and exports. The nodes, the HTTP API, and the commands share it.
//
// It has types, their validation, and the sentences that explain them, and it does no I/O. What an application needs
// belongs in the root package. Code that changes a cluster belongs in package cluster, and its JSON in package wire.
package admin

// Package onced defines the domain of onced, a cluster that makes a sensitive HTTP operation happen
// once, however often a client sends the request. Most programs use it through package client.
//
// A client gives every operation an idempotency [Key]. Before a server runs the operation, it
// reserves the key, and afterwards it stores the response:
//
//	result, err := keeper.Reserve(ctx, onced.ReserveRequest{ID: id, Fingerprint: fingerprint})
//	if err != nil {
//		return err // a *Problem, for example because the first request is still running
//	}
//	if result.Replayed {
//		return reply(result.Record.Response) // the operation has already happened
//	}
//	response := charge()
//	_, err = keeper.Complete(ctx, onced.CompleteRequest{ID: id, Token: result.Record.Token, Response: response})
//
// [Keeper] is the central interface: a table of idempotency keys. A node of the cluster implements
// it, and so does the client of a remote cluster. The HTTP API, the gateway, and the middleware
// depend only on this interface, so they work with either.
//
// The table has one [Record] for each key in use. The record's [Token] proves who holds the
// reservation. docs/spec.md specifies the state transitions.
//
// [Subject] and [Payment] relate the keys of one order, a [Lookup] settles an unknown outcome, and a [Step] or a [Call]
// lets an operation resume.
//
// This package imports only the standard library and does no I/O.
package onced

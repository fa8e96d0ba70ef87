// Package client makes the operations of a Go service happen once. It contains a client for a onced
// cluster, and net/http middleware. For programs that call a protected service, it contains [Send].
//
// To protect the POST and PATCH requests of a handler, and each PUT or DELETE with a key, wrap it in [Middleware]:
//
//	cluster, err := client.New(client.Config{}) // reads ONCED_NODES and ONCED_TOKEN
//	if err != nil {
//		log.Fatal(err)
//	}
//	once := client.Middleware(cluster, client.Options{Account: client.HeaderAccount("X-Account")})
//	http.Handle("/charge", once(charge))
//
// The middleware requires an Idempotency-Key header. It reserves the key, runs the handler, stores the
// response, and only then sends it. A repeated request gets the stored response. If the handler panics, the
// outcome is unknown, and the operation does not run again until it is settled. [Options.Lookup] does that without a
// person. With [Options.Steps], a retry resumes the handler at the first [Step] that has not finished.
//
// [Pays] pays an order once, even if its client sends a new key. For other operations, see [Options.OncePer] and
// [Options.OneAtATime].
//
// [RegisterOperation] gives a function with steps a name. Any process with that name finishes its calls after a crash, even
// if the customer has left. It needs no middleware: a handler uses [Operation.Call] and [WriteError], as in its example.
//
// [Once] protects a function, for example in a worker that processes a queue. For unit tests, package clienttest has a
// client that needs no node.
//
// [Client] is a [onced.Keeper], so a service can also reserve and complete keys itself. If a reserve fails, the error
// says what to do next:
//
//	problem := onced.AsProblem(err)
//	switch problem.Advice() {
//	case onced.RetrySameKey:
//		// Reserve the same key again after problem.RetryAfter.
//	case onced.RetryStop:
//		// The operation may have happened. Do not repeat it, not even with a new key, until someone has checked.
//	case onced.RetryFix:
//		// Correct the call.
//	}
package client

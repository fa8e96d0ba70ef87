// Package redisapi serves the values of a cluster to clients that speak the Redis protocol. It exists for applications
// that keep their idempotency keys and locks in Redis: they only change the address.
//
// A [Server] has a goroutine for each connection, which reads a command, runs it, and reads the next one:
//
//   - The parser splits the input into commands (parser.go).
//   - A handler turns each command into reads or conditional writes of values (strings.go, scripts.go), or replies at
//     once (handshake.go). Package script finds the write that has the effect of a Lua script.
//   - The connection collects the reads or writes of a pipeline and sends them to [redistable.Values] as one request. It
//     does so when the client's input ends or the next command is of another kind, so replies stay in order (conn.go).
//
// The commands and their replies are those of Redis 7. TestSameAsRedis compares them with a real server. What
// Redis would run and this package does not fails with the code UNSUPPORTED (unsupported.go), and is counted for
// operators (refusals.go).
//
// Clients resend a command after some errors. So the server returns an error only if the command is known to have
// had no effect. If the outcome is unknown, it closes the connection without a reply.
//
// After a pause of the process, the commands of a client that has hung up remove no keys (write.go).
package redisapi

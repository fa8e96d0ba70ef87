// Package redistable is the vocabulary of the table behind the Redis port, for applications that keep their idempotency
// keys in Redis. Package redisapi serves [Values], and operators see its operations in progress as [Markers].
package redistable

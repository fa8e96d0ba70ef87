// Package clienttest uses the Redis port with real clients: go-redis, ioredis, redis-py, and redis-cli.
//
// Its directory app has the application with which the tests in e2e measure go-redis.
//
// It is a separate module, so that onced does not depend on go-redis.
package clienttest

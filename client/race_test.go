//go:build race

package client_test

import "runtime"

// The race detector crashes if two threads run timers in virtual time at once (golang/go#78156), which the tests with many
// callers would cause.
func init() { runtime.GOMAXPROCS(1) }

// Package e2e tests the onced command from the outside: real processes on loopback, real signals,
// and the public API.
//
// Most tests share one cluster among their subtests. ONCED_LONG=1 runs more rounds and variants,
// and ONCED_E2E_RACE=1 builds the nodes with the race detector. ONCED_E2E_BINARY=PATH tests another
// binary, such as that of a release, but without faults. A failed test keeps the directories of its nodes.
package e2e

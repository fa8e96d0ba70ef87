// Package e2e has the suites that test onced from the outside: real processes on loopback, real signals, and the public API.
// Each directory has one subject, and its tests need the build tag e2e:
//
//	go test -tags e2e ./e2e/gateway
//
// Most suites use the harness in internal/rig. With it, ONCED_E2E_RACE=1 builds the nodes with the race detector, and
// ONCED_E2E_BINARY=PATH tests another binary, such as that of a release, but without faults.
package e2e

//go:build e2e

package rig

import (
	"strings"
	"testing"

	"github.com/onced/onced/internal/harness"
)

// FreePort returns the port of a free address.
func FreePort(t *testing.T) string {
	t.Helper()
	_, port, _ := strings.Cut(FreeAddr(t), ":")
	return port
}

// FreeAddr returns an address for a process.
func FreeAddr(t *testing.T) string {
	t.Helper()
	addr, err := harness.FreeAddr()
	if err != nil {
		t.Fatal(err)
	}
	return addr
}

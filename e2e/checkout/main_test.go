//go:build e2e

// Package checkout runs the services of examples/checkout while they and the leader are killed.
package checkout

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

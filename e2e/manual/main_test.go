//go:build e2e

// Package manual runs the examples and the procedures of the manual, and onced verify.
package manual

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

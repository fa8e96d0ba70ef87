//go:build e2e

// Package cli tests the commands that run and operate onced: their flags, output, signals, and exit codes.
package cli

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

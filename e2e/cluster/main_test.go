//go:build e2e

// Package cluster tests clusters of processes: their members, elections, clocks, and limits.
package cluster

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestMain(m *testing.M) { rig.MainWithFaults(m) }

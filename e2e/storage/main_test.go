//go:build e2e

// Package storage tests nodes that crash, or whose disks fail or fill up.
package storage

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestMain(m *testing.M) { rig.MainWithFaults(m) }

//go:build e2e

// Package transfer tests onced import and onced export.
package transfer

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

//go:build e2e

// Package keys tests onced keys.
package keys

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

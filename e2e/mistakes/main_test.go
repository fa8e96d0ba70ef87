//go:build e2e

// Package mistakes does what operators do by mistake, and counts the charges.
package mistakes

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

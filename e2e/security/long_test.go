//go:build e2e && long && linux

package security

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

// TestRotationUnderLoadLong runs each rotation three times, with more orders between its steps.
func TestRotationUnderLoadLong(t *testing.T) { testRotationUnderLoad(t, rig.Long) }

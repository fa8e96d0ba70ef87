//go:build e2e && slow && linux

package security

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

// TestRotationUnderLoad follows each documented rotation while customers pay through four gateways. The leader is killed
// in every step.
func TestRotationUnderLoad(t *testing.T) {
	t.Parallel()
	testRotationUnderLoad(t, rig.Short)
}

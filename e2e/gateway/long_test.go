//go:build e2e && long && linux

package gateway

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestExpressLong(t *testing.T) { testExpress(t, rig.Long) }

func TestStandaloneGatewayLong(t *testing.T) { testStandaloneGateway(t, rig.Long) }

// TestOneChargePerOrderLong pays 3,000 orders.
func TestOneChargePerOrderLong(t *testing.T) { testOneChargePerOrder(t, rig.Long) }

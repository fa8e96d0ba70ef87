//go:build slow

package gateway

import (
	"testing"
)

// TestOutage checks the table in docs/gateway.md#when-your-service-fails.
func TestOutage(t *testing.T) { testOutage(t, false) }

func TestOverloadedService(t *testing.T) { testOverloadedService(t, false) }

func TestBreakerLeavesAWorkingServiceAlone(t *testing.T) {
	testBreakerLeavesAWorkingServiceAlone(t, false)
}

// TestOrdinaryTraffic verifies that the breaker loses no request that the service can answer in time. Release 1.1.0 serves
// all of them.
func TestOrdinaryTraffic(t *testing.T) { testOrdinaryTraffic(t, false) }

func TestPriceOfDelays(t *testing.T) { testPriceOfDelays(t) }

//go:build long

package gateway

import (
	"testing"
)

// TestOutageLong adds the slow parts of the table that TestOutage checks: the results without the breaker, and the
// rows that only document a limit.
func TestOutageLong(t *testing.T) { testOutage(t, true) }

func TestOverloadedServiceLong(t *testing.T) { testOverloadedService(t, true) }

func TestBreakerLeavesAWorkingServiceAloneLong(t *testing.T) {
	testBreakerLeavesAWorkingServiceAlone(t, true)
}

func TestOrdinaryTrafficLong(t *testing.T) { testOrdinaryTraffic(t, true) }

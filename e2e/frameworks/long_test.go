//go:build e2e && long && linux

package frameworks

import "testing"

// TestOrdersLong sends 3,000 orders to each framework, during six kills and six deployments.
func TestOrdersLong(t *testing.T) { testOrders(t, 6, 500) }

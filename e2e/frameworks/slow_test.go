//go:build e2e && slow && linux

package frameworks

import "testing"

// TestOrders sends 150 orders to each framework, during one kill and one deployment.
func TestOrders(t *testing.T) { testOrders(t, 1, 150) }

//go:build e2e && slow && linux

package checkout

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

// TestCheckout sends checkouts to the services in examples/checkout, while they and the leader are killed.
// ONCED_SEED determines the victims and the delays, but not how the processes are scheduled.
//
// It is not parallel, because this process relays every renewal of the short leases. If another test kept the process busy,
// the leases would expire again and again, and the orders would stop and wait for a person.
func TestCheckout(t *testing.T) { testCheckout(t, rig.Short) }

//go:build e2e && long && linux

package checkout

import (
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
)

// TestCheckoutDefaults measures how long a crash delays an order with the default lease, and the timeout of the examples.
func TestCheckoutDefaults(t *testing.T) {
	inEachLanguage(t, startShopDatabase(t), shopSettings{lease: 10 * time.Second, timeout: 30 * time.Second}, func(s *checkoutShop) {
		s.run("kills", func(s *checkoutShop) { s.sell(atEachPoint(1, false), rig.Long) })
	})
}

// TestCheckoutLong sends each service about 1,300 checkouts whose customers never retry, and 650 whose customers
// follow the advice in the responses.
func TestCheckoutLong(t *testing.T) { testCheckout(t, rig.Long) }

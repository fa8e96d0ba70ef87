//go:build linux

package nemesis

import (
	"context"
	"time"

	"github.com/onced/onced/lab/chaos/internal/billing"
)

func breakService(fault billing.Fault) func(*injection) (effect, error) {
	return func(i *injection) (effect, error) {
		service := i.cluster.Services()[0].Billing
		service.SetFault(fault)
		repair := func(context.Context) error {
			service.SetFault("")
			return nil
		}
		return effect{text: "all bills", duration: i.between(2*time.Second, 7*time.Second), repair: repair}, nil
	}
}

func restartService(i *injection) (effect, error) {
	shop := i.cluster.Services()[0].Shop
	shop.Close()
	repair := func(context.Context) error { return shop.Start() }
	return effect{text: "all routes", duration: i.between(100*time.Millisecond, 3*time.Second), repair: repair}, nil
}

package client_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/lab/testenv"
)

// interruptPayment interrupts the payment of order 7 in the shop a/b.
func interruptPayment(t *testing.T, keeper onced.Keeper, p client.Payment) {
	t.Helper()
	p.Order, p.Lookup = []string{"a/b", "7"}, saying(onced.OrderUnpaid)
	_, err := client.Once(t.Context(), keeper, "a", func(context.Context, client.Attempt) (string, error) { return "", io.EOF },
		&client.OnceOptions[string]{Account: "ann", Scope: "jobs", Timeout: time.Minute, Pays: p})
	if err != io.EOF {
		t.Fatal(err)
	}
}

func TestLookUpOrders(t *testing.T) {
	named := client.Payment{LookupName: "shop/orders", Proof: true}
	for name, c := range map[string]struct {
		paid, polls client.Payment
		says        onced.OrderStatus
		want        onced.State
	}{
		"paid":                  {named, named, onced.OrderPaid, onced.StateCompleted},
		"unpaid":                {named, named, onced.OrderUnpaid, onced.StateAbsent},
		"no status":             {named, named, "done", onced.StateUnknown},
		"poller without proof":  {named, client.Payment{LookupName: "shop/orders"}, onced.OrderUnpaid, onced.StateUnknown},
		"record without proof":  {client.Payment{LookupName: "shop/orders"}, named, onced.OrderUnpaid, onced.StateUnknown},
		"another name":          {named, client.Payment{LookupName: "other"}, onced.OrderPaid, onced.StateUnknown},
		"another kind of order": {named, client.Payment{LookupName: "shop/orders", Name: "refund"}, onced.OrderPaid, onced.StateUnknown},
		"record without a name": {client.Payment{Proof: true}, named, onced.OrderPaid, onced.StateUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				keeper := newKeeper()
				var calls atomic.Int64
				c.polls.Lookup = func(_ context.Context, order []string) (onced.OrderStatus, error) {
					if calls.Add(1); fmt.Sprintf("%q", order) != `["a/b" "7"]` {
						t.Errorf("the lookup got %q", order)
					}
					return c.says, nil
				}
				if err := client.LookUpOrders(t.Context(), keeper, c.polls); err != nil {
					t.Fatal(err)
				}
				interruptPayment(t, keeper, c.paid)
				if time.Sleep(time.Minute); calls.Load() > 0 {
					t.Error("the order was looked up while its attempt could still run")
				}
				time.Sleep(time.Hour)
				synctest.Wait()
				record, _ := keeper.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "ann", Scope: "jobs", Key: "a"}})
				if record.State != c.want || calls.Load() > 20 {
					t.Errorf("the key is %s after %d lookups, want %s", record.State, calls.Load(), c.want)
				}
			})
		})
	}
}

func TestRoutesShareALookupName(t *testing.T) {
	start := func(other orderLookup) (failure any) {
		defer func() { failure = recover() }()
		pays := client.Pays{Order: orderInPath, Lookup: alwaysPaid, LookupName: "shop/orders"}
		refunds := pays
		refunds.Lookup = other
		protect(newKeeper(), &charge{}, func(o *client.Options) {
			o.Timeout, o.LookupContext = time.Minute, t.Context()
			o.Routes = map[string]client.Route{"POST /pay/{order}": {Pays: pays}, "POST /other/{order}": {Pays: refunds}}
		})
		return nil
	}
	if failure := start(alwaysPaid); failure != nil {
		t.Errorf("routes with the same lookup were refused: %v", failure)
	}
	if failure := start(saying(onced.OrderUnpaid)); !strings.Contains(fmt.Sprint(failure), "give each its own name") {
		t.Errorf("routes with different lookups got %v", failure)
	}
}

func alwaysPaid(context.Context, []string) (onced.OrderStatus, error) { return onced.OrderPaid, nil }

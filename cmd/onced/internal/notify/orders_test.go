package notify

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
)

// paying returns the reserve of an operation that pays an order.
func paying(tenant, key string, order ...string) onced.ReserveRequest {
	return onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: onced.Key(key)}, Fingerprint: "f", Route: "POST /pay", Timeout: time.Minute,
		Subject: &onced.Subject{Labels: map[string]string{"customer": "c-" + key}}, Pays: &onced.Payment{Order: order, Proof: true}}
}

// answered gets the question about the order of r, and returns r with the answer.
func (f *fixture) answered(r onced.ReserveRequest, status onced.OrderStatus) onced.ReserveRequest {
	f.t.Helper()
	asked, err := f.Reserve(f.t.Context(), r)
	if err != nil || asked.Question == nil {
		f.t.Fatalf("got %+v, %v; want a question", asked, err)
	}
	r.Pays.Answer = onced.OrderAnswer{Token: asked.Question.Token, Status: status}
	return r
}

// refused makes an attempt that must be refused.
func (f *fixture) refused(r onced.ReserveRequest, status onced.OrderStatus) {
	f.t.Helper()
	if _, err := f.Reserve(f.ctx, f.answered(r, status)); !onced.CodeOf(err).IsGuard() {
		f.t.Fatalf("got %v, want the refusal of a guard", err)
	}
}

// pay runs a payment. Without a response, its outcome is unknown.
func (f *fixture) pay(r onced.ReserveRequest, response *onced.Response) {
	f.t.Helper()
	f.end(f.reserve(f.answered(r, onced.OrderUnpaid)).Record, response)
}

func (f *fixture) erase(r onced.EraseRequest) (total onced.EraseResult) {
	f.t.Helper()
	r.Who, r.Reason = "privacy", "r"
	for more := true; more; more = r.Cursor != "" {
		page, err := f.Erase(f.ctx, r)
		f.must(err)
		total.Add(page)
		r.Cursor = page.NextCursor
	}
	return total
}

func (f *fixture) refusedPayments() []onced.Record {
	f.t.Helper()
	page, err := f.ListRefusedPayments(f.ctx, onced.ListRequest{Limit: onced.MaxListLimit})
	f.must(err)
	return page.Records
}

func TestLongWait(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		f.refused(paying("acme", "a", "shop", "7"), onced.OrderUnknown)
		f.refused(paying("acme", "once", "8"), onced.OrderPending)
		f.want(after + soon)
		f.refused(paying("other", "stranger", "8"), onced.OrderDenied)
		f.refused(paying("acme", "b", "shop", "7"), onced.OrderPending)
		e := f.want(soon, "order.blocked b")[0]
		since, _ := e.Timestamp.MarshalText()
		want := fmt.Sprintf(`{"type":"order.blocked","timestamp":%q,"data":{"incident":%q,"cluster_id":%q,"tenant":"acme","scope":"",`+
			`"key":"b","route":"POST /pay","order":"shop/7","lookup":"pending"}}`, since, e.Data.Incident, f.ClusterID())
		if got := f.bodies[e.Data.Incident+"_blocked"]; got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
		f.start(f.Node, maxWaiting)
		f.refused(paying("acme", "c", "shop", "7"), onced.OrderUnknown)
		f.want(after + soon)

		f.pay(paying("acme", "c", "shop", "7"), result) // The next wait is another incident.
		f.refused(paying("acme", "d", "shop", "7"), onced.OrderPending)
		f.want(after + soon)
		f.refused(paying("acme", "d", "shop", "7"), onced.OrderPending)
		f.want(soon, "order.blocked d")
	})
}

func TestDisagreement(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		for _, order := range []string{"lasts", "lags"} {
			f.pay(paying("acme", "first-"+order, order), result)
			f.refused(paying("acme", order, order), onced.OrderPending)
		}
		f.want(after) // The wait does not count toward the disagreement.
		f.refused(paying("acme", "lasts", "lasts"), onced.OrderUnpaid)
		f.refused(paying("acme", "lags", "lags"), onced.OrderUnpaid)
		f.want(soon)
		f.refused(paying("acme", "lags", "lags"), onced.OrderPaid)
		if e := f.want(3*after, "order.blocked lasts")[0]; !strings.HasPrefix(e.Data.Advice, "a decline was probably sent as a success") {
			t.Errorf("the advice is %q", e.Data.Advice)
		}
	})
}

// TestErasureOfOrder erases an order that has two undelivered events about a released key, a success, and a refused key with
// its own event.
func TestErasureOfOrder(t *testing.T) {
	const all = "lost lost refused"
	for name, c := range map[string]struct {
		onced.EraseRequest
		left string // the keys of the events that keep the order
	}{
		"refused key":     {onced.EraseRequest{Tenant: "guest", Key: "refused"}, "lost lost"},
		"its account":     {onced.EraseRequest{AllTenants: true, Account: "guest", Everything: true}, "lost lost"},
		"its other label": {onced.EraseRequest{AllTenants: true, Label: "customer", LabelValue: "c-refused"}, "lost lost"},
		"part":            {onced.EraseRequest{Tenant: "guest", LabelValue: "A-1042"}, "lost lost"},
		"released key":    {onced.EraseRequest{AllTenants: true, LabelValue: "c-lost"}, ""},
		"success":         {onced.EraseRequest{Tenant: "acme", Key: "paid"}, ""},
		"order":           {onced.EraseRequest{AllTenants: true, Label: "order", LabelValue: "shop/A-1042"}, ""},
		"another account": {onced.EraseRequest{AllTenants: true, Account: "other", LabelValue: "A-1042"}, all},
		"another label":   {onced.EraseRequest{AllTenants: true, Label: "customer", LabelValue: "A-1042"}, all},
		"dry run":         {onced.EraseRequest{Tenant: "guest", Everything: true, DryRun: true}, all},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(f *fixture) {
				f.setReceiver(refuse)
				f.pay(paying("acme", "lost", "shop", "A-1042"), nil)
				f.want(after + soon)
				f.resolve(id("lost"), nil)
				f.pay(paying("acme", "paid", "shop", "A-1042"), result)
				f.refused(paying("guest", "refused", "shop", "A-1042"), onced.OrderUnpaid)
				f.refused(paying("other", "stranger", "shop", "A-1042"), onced.OrderDenied)
				f.want(after + soon)
				f.erase(c.EraseRequest)
				if rows := f.refusedPayments(); len(rows) != strings.Count(c.left, "refused") {
					t.Errorf("the refused payments are %+v", rows)
				}
				f.setReceiver(nil)
				for _, e := range f.want(lastRetry, "unknown lost", "settled lost not_executed operator ops checked", "order.blocked refused") {
					_, kind, _ := strings.Cut(e.Type, ".")
					body := f.bodies[eventID(e.Data.Incident, kind)]
					if strings.Contains(body, "A-1042") != strings.Contains(c.left, string(e.Data.Key)) || kind == kindBlocked && e.Data.Reason != "" {
						t.Errorf("got %s", body)
					}
				}
				f.refused(paying("acme", "again", "shop", "A-1042"), onced.OrderUnpaid)
			})
		})
	}
}

// TestManyOrders has more waiting orders than a page of the notifier or of an erasure. None has a record.
func TestManyOrders(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		const orders = 520
		for range 2 {
			time.Sleep(after + soon)
			for i := range orders {
				f.refused(paying("acme", fmt.Sprint(i), fmt.Sprint(i)), onced.OrderPending)
			}
		}
		if got := len(f.take(after)); got != orders {
			t.Errorf("got %d events, want %d", got, orders)
		}
		asking := f.answered(paying("acme", "0", "0"), onced.OrderUnpaid)
		if got := f.erase(onced.EraseRequest{Tenant: "acme", Everything: true}); got.Records != orders || len(f.refusedPayments()) > 0 {
			t.Errorf("got %+v, and %d orders remain", got, len(f.refusedPayments()))
		}
		if f.reserve(asking).Question == nil {
			t.Error("the answer to an erased question counts")
		}
	})
}

func TestUnconfirmedOrder(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		f.pay(paying("acme", "late", "1"), nil)
		unknown := f.want(after+soon, "unknown late")[0]
		f.refused(paying("acme", "retry", "1"), onced.OrderPaid)
		for _, e := range f.want(soon, "settled late executed lookup", "order.unconfirmed late") {
			closes := e.Data.Incident == unknown.Data.Incident
			if !strings.Contains(e.Data.Advice, "may not have run") || e.Data.Order != "1" || closes != (e.Type == "outcome.settled") {
				t.Errorf("got %+v", e)
			}
		}

		f.stop() // No notifier sees the next outcome while it is unknown.
		f.pay(paying("acme", "quick", "2"), nil)
		f.refused(paying("acme", "quick", "2"), onced.OrderPaid)
		f.pay(paying("acme", "first click", "3"), result)
		f.refused(paying("acme", "second click", "3"), onced.OrderPaid)
		f.setReceiver(refuse)
		f.start(f.Node, maxWaiting)
		f.want(soon)
		f.erase(onced.EraseRequest{Tenant: "acme", Key: "quick"})
		f.setReceiver(nil)
		if e := f.want(3*after, "order.unconfirmed quick")[0]; e.Data.Order != "" {
			t.Errorf("the erased order remains in %+v", e)
		}
	})
}

//go:build e2e && linux

package gateway

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// TestNodeSettlesAbandonedPayments uses the gateway inside a node. An operator then settles both keys as if nothing had.
func TestNodeSettlesAbandonedPayments(t *testing.T) {
	t.Parallel()
	var paid sync.Map
	shop := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			paid.Store(r.URL.Path, r.URL.Path == "/paid")
			w.WriteHeader(http.StatusBadGateway)
		} else if is, _ := paid.Load(r.URL.Path); is == true {
			fmt.Fprint(w, `{"status":"paid"}`)
		} else {
			fmt.Fprint(w, `{"status":"unpaid"}`)
		}
	}))
	defer shop.Close()
	c := rig.NewCluster(t, 1, func(n *harness.Node) {
		n.Settings["gateway"] = rig.GatewaySettings(n.Gateway, shop.URL, harness.Settings{
			"match": "POST /{order}", "lookup_after": "1s",
			"pays": harness.Settings{"order": "path:order", "lookup": "GET /{order}", "proof": true},
		})
	})
	c.StartNodes(c.Nodes...)
	n := c.AwaitLeader()
	rig.Charge(n.Gateway, "/paid")
	rig.Charge(n.Gateway, "/unpaid")
	var left onced.Record
	rig.Eventually(t, func() error {
		page, err := c.List(t.Context(), onced.ListRequest{Tenant: "acme", Scope: new("")})
		if err != nil || len(page.Records) != 1 || !page.Records[0].Unconfirmed {
			return fmt.Errorf("got %+v and %v, want only an unconfirmed order", page.Records, err)
		}
		left = page.Records[0]
		return nil
	})

	o := rig.OrdersAt(t, "http://"+n.API, "")
	resolve := func(key string, flags ...string) string {
		return o.Run(append([]string{"keys", "resolve", key, "--tenant=acme", "--reason=asked the bank"}, flags...)...)
	}
	rig.WantText(t, resolve(strings.Replace(string(left.Key), "paid", "unpaid", 1), "--outcome=released"), "A lookup freed the key")
	resolve(string(left.Key), "--outcome=completed", "--status=201", "--body=receipt")
	if r := rig.Charge(n.Gateway, "/paid"); !strings.Contains(fmt.Sprint(r), "receipt") {
		t.Errorf("the retry got %s, want the operator's receipt", r)
	}
	o.WantListed("", "--unconfirmed")
}

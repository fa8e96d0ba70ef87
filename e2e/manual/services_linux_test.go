//go:build e2e

package manual

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// TestSeveralServices follows docs/cluster.md to connect a private service and a program that shares it.
// It then erases an account in that service, and checks that the first service keeps its own.
func TestSeveralServices(t *testing.T) {
	t.Parallel()
	g, s := newGuide(t), newSite(t, "10.0.0.1")
	s.startNodes(1)
	s.connect()
	s.want("billing", g.command("onced connect billing"))
	s.want("reminders", g.command("onced connect reminders"))
	s.startNodes(1)
	call := func(folder, verb, body string) string {
		return "source onced-setup/" + folder + "/service.env; curl -s --cacert onced-setup/ca.crt $ONCED_NODES/v1/keys/k/" + verb +
			` -H "Authorization: Bearer $ONCED_TOKEN" -H 'Onced-Tenant: ann' --json '` + body + "'"
	}
	const reserve = `{"fingerprint":"f"}`
	for _, folder := range []string{"payments", "billing"} {
		token := regexp.MustCompile(`"token":[^,}]+`).FindString(s.want(`"reserved"`, call(folder, "reserve", reserve)))
		s.want(`"completed"`, call(folder, "complete", "{"+token+`,"response":{"status":201,"body":"for `+folder+`"}}`))
	}
	s.want("for billing", call("reminders", "reserve", reserve))
	s.want("billing/ann", g.command("onced keys erase --service")+" --yes")
	s.want("Onced-Erased", call("reminders", "reserve", reserve))
	s.want("for payments", call("payments", "reserve", reserve))
}

// TestSharedNameOfOrders starts two services that both have an order 7.
// It then gives one of them its own name in pays, as docs/upgrade.md advises.
func TestSharedNameOfOrders(t *testing.T) {
	t.Parallel()
	g, node := newGuide(t), rig.StartNode(t, nil)
	g.exports = "export ONCED_NODES=" + node.API
	start := func(name, pays string) *rig.Process {
		service, err := harness.NewProvider("127.0.0.1:0", 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { service.Close() })
		return startService(t, node, name, service.URL(), "match: 'POST /orders/{order}/pay', "+pays)
	}
	const cured = `pays: {name: tickets, order: "path:order", lookup: "GET /orders/{order}/payment"}`
	shared := strings.Replace(cured, "name: tickets, ", "", 1)
	shop, tickets := start("shop", shared), start("tickets", shared)
	tickets.WaitLine(t, "share the name", "its own name")
	out := g.run(1, "onced doctor", `note: two services share the name "payment"`, "doctor", "doctor || true")
	rig.WantFields(t, out, "routes note")

	tickets.Kill()
	for i, gateway := range []*rig.Process{shop, start("tickets", cured)} {
		for click, want := range []string{`"charge"`, "guard_already_done"} {
			pay := fmt.Sprintf("curl -s -X POST %s/orders/7/pay -H 'X-Account: ann' -H 'Idempotency-Key: %d-%d'", gateway.Gateway, i, click)
			if out, _ := g.shell(1, pay); !strings.Contains(out, want) {
				t.Errorf("%s: want %s in %s", pay, want, out)
			}
		}
	}
	rig.WantFields(t, g.run(1, "onced doctor", "", "doctor", "doctor || true"), "routes ok")
}

// startService starts a gateway with one route, and waits until it is ready.
func startService(t *testing.T, node *rig.Process, name, upstream, route string) *rig.Process {
	const config = "gateway: {service: %s, addr: '127.0.0.1:0', upstream: '%s', account: 'header:X-Account', routes: [{%s}]}\n"
	gateway := rig.StartGateway(t, node.API, rig.WriteFile(t, fmt.Sprintf(config, name, upstream, route)))
	rig.WaitReady(t, gateway.API)
	return gateway
}

// TestLookupStaysInItsService sends requests for one host and one order to the gateways of two services.
func TestLookupStaysInItsService(t *testing.T) {
	t.Parallel()
	g, node := newGuide(t), rig.StartNode(t, nil)
	const route = "match: 'POST /orders/{order}/refund', labels: {order: 'path:order'}, once_per: order, lookup: 'GET /refunds/{key}'"
	var refunds atomic.Int64
	failing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			refunds.Add(1)
		}
		w.WriteHeader(http.StatusBadGateway)
	}))
	defer failing.Close()
	other, requests := rig.CountingUpstream(t)
	refund := func(gateway *rig.Process, key, want string) {
		t.Helper()
		const curl = "curl -si -X POST %s/orders/7/refund -H 'Host: shop.example' -H 'X-Account: ann' -H 'Idempotency-Key: %s'"
		if out, _ := g.shell(1, fmt.Sprintf(curl, gateway.Gateway, key)); !strings.Contains(out, want) {
			t.Errorf("%s: want %s in %s", key, want, out)
		}
	}
	a := startService(t, node, "a", failing.URL, route)
	refund(a, "first", "502")
	b := startService(t, node, "b", other, route)
	refund(b, "second", `"guard_outcome_unknown"`)
	refund(b, "first", `"outcome_unknown"`)
	refund(a, "first", `"outcome_unknown"`)
	if refunds.Load() != 1 || requests.Load() != 0 {
		t.Errorf("got %d refunds, and %d requests at the other service", refunds.Load(), requests.Load())
	}
}

//go:build linux

package cluster

import (
	"os"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/internal/billing"
)

// gateway is a gateway without a node, as it runs beside an application.
type gateway struct {
	harness.Process
	addr string
}

// gatewaySettings returns the settings that all gateways share.
func (c *Cluster) gatewaySettings(addr string) harness.Settings {
	return harness.Settings{
		"addr": addr, "upstream": c.shop.URL(), "account": "header:X-Account",
		"routes": []harness.Settings{{
			"match": "POST /charge", "key": "required", "lease": "2s", "timeout": "5s", "on_unknown": "lookup", "lookup": "GET /charges/{key}",
		}, guardedRoute("pay", "once_per"), guardedRoute("refunds", "one_at_a_time"), {
			// It has no lookup by key, so only the answers about an order settle its unknown outcomes.
			"match": "POST /orders/{order}/checkout", "key": "optional", "lease": "2s", "timeout": "5s", "wait": "300ms",
			"pays": harness.Settings{"order": "path:order", "lookup": "GET /orders/{order}/payment", "proof": true},
		}, billingRoute(billing.Hold), billingRoute(billing.Lookup), billingRoute(billing.Pays)},
	}
}

// guardedRoute returns a route of the shop.
func guardedRoute(action, guard string) harness.Settings {
	return harness.Settings{
		"match": "POST /orders/{order}/" + action, "labels": harness.Settings{"order": "path:order"}, guard: "order",
		"lease": "2s", "timeout": "5s", "wait": "300ms", "on_unknown": "lookup", "lookup": "GET /operations/{key}",
	}
}

// billingRoute returns one of billing.Routes.
func billingRoute(name string) harness.Settings {
	route := harness.Settings{
		"match": "POST /bills/{bill}/" + name, "lease": "2s", "wait": "500ms",
		"timeout": billing.Timeout.String(), "lookup_after": billing.LookupAfter.String(),
	}
	switch name {
	case billing.Lookup:
		route["lookup"] = "GET /bills/{key}"
	case billing.Pays:
		route["pays"] = harness.Settings{"name": "bill", "order": "path:bill", "lookup": "GET /bills/{bill}/payment", "proof": true}
	}
	return route
}

// newGateway configures the gateway without a node. It does not start it.
func (c *Cluster) newGateway() (*gateway, error) {
	addr, err := harness.FreeAddr()
	if err != nil {
		return nil, err
	}
	text, err := yaml.Marshal(harness.Settings{
		"nodes": strings.Join(c.URLs(), ","), "gateway_secret_file": c.secretFile(), "http_addr": "127.0.0.1:0",
		"request_timeout": requestTimeout.String(), "drain_timeout": "3s", "gateway": c.gatewaySettings(addr),
	})
	if err != nil {
		return nil, err
	}
	file := filepath.Join(c.options.Dir, "gateway.yaml")
	g := &gateway{addr: addr}
	g.Args, g.Log = []string{c.options.Binary, "gateway", "--config", file}, filepath.Join(c.options.Dir, "gateway.log")
	return g, os.WriteFile(file, text, 0o600)
}

// KillGateway kills the gateway without a node with SIGKILL. Start starts it again.
func (c *Cluster) KillGateway() { c.gateway.Kill() }

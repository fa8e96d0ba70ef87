//go:build linux

package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/internal/billing"
)

// gateway is a gateway without a node, as it runs beside an application.
type gateway struct {
	harness.Process
	name string
	addr string
}

// gatewaySettings returns the settings that all gateways of the service share.
func (s *Service) gatewaySettings(addr string) harness.Settings {
	settings := harness.Settings{
		"addr": addr, "upstream": s.Shop.URL(), "account": "header:X-Account",
		"routes": []harness.Settings{{
			"match": "POST /charge", "key": "required", "lease": "2s", "timeout": "5s", "on_unknown": "lookup", "lookup": "GET /charges/{key}",
		}, guardedRoute("pay", "once_per"), guardedRoute("refunds", "one_at_a_time"), {
			// It has no lookup by key, so only the answers about an order settle its unknown outcomes. With a full URL, they
			// also count from a gateway that has lost the customer's headers.
			"match": "POST /orders/{order}/checkout", "key": "optional", "lease": "2s", "timeout": "5s", "wait": "300ms",
			"pays": harness.Settings{"order": "path:order", "lookup": "GET " + s.Shop.URL() + "/orders/{order}/payment", "proof": true},
		}, billingRoute(billing.Hold), billingRoute(billing.Lookup), billingRoute(billing.Pays)},
	}
	if s.Name != onced.DefaultService {
		settings["service"] = s.Name
	}
	return settings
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
		route["lookup_by_account"] = true // No two accounts have the same bill.
	case billing.Pays:
		route["pays"] = harness.Settings{"name": "bill", "order": "path:bill", "lookup": "GET /bills/{bill}/payment", "proof": true}
	}
	return route
}

// addGateway gives a service another gateway without a node. It does not start it.
func (c *Cluster) addGateway(s *Service) error {
	addr, err := harness.FreeAddr()
	if err != nil {
		return err
	}
	text, err := yaml.Marshal(harness.Settings{
		"nodes": strings.Join(c.URLs(), ","), "gateway_secret_file": c.secretFile(), "http_addr": "127.0.0.1:0",
		"request_timeout": requestTimeout.String(), "drain_timeout": "3s", "gateway": s.gatewaySettings(addr),
	})
	if err != nil {
		return err
	}
	g := &gateway{name: fmt.Sprintf("gateway-%s-%d", s.Name, len(s.gateways)+1), addr: addr}
	file := filepath.Join(c.options.Dir, g.name+".yaml")
	g.Args = []string{c.options.Binary, "gateway", "--config", file}
	g.Env = []string{"ONCED_TOKEN=" + s.token}
	g.Log = filepath.Join(c.options.Dir, g.name+".log")
	s.gateways = append(s.gateways, g)
	return os.WriteFile(file, text, 0o600)
}

// KillGateways kills one gateway without a node of each service, with SIGKILL. Start starts them again.
func (c *Cluster) KillGateways() {
	for _, s := range c.services {
		s.gateways[0].Kill()
	}
}

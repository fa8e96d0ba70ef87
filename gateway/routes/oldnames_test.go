package routes

import (
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// TestGoWritesOldNames verifies that a file that a Go program writes has the same meaning for every release.
func TestGoWritesOldNames(t *testing.T) {
	route := Route{Match: "POST /a", Probe: "GET /a/{key}"}
	text, err := yaml.Marshal(map[string]Config{"gateway": {Tenant: "single", Routes: []Route{route}}})
	if err != nil || !strings.Contains(string(text), "tenant: single") {
		t.Fatalf("%v\n%s", err, text)
	}
	if c, err := decode(string(text)); err != nil || c.Routes[0].Probe != route.Probe || c.Routes[0].OnUnknown != "" {
		t.Errorf("the route was read back as %+v: %v", c.Routes, err)
	}
}

func TestLookupImpliesOnlyItsOwnPolicy(t *testing.T) {
	c, err := decode("gateway: {routes: [null, {lookup: GET /a}, {probe: GET /b}]}")
	if err != nil || len(c.Routes) != 2 || c.Routes[0].OnUnknown != oldPolicyLookup || c.Routes[1].OnUnknown != "" {
		t.Errorf("got %+v, %v", c.Routes, err)
	}
}

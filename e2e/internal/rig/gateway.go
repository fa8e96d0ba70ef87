//go:build e2e

package rig

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/remote"
)

// LaunchGateway starts a gateway without a node that protects POST /{path}. It does not wait for it.
func (c *Cluster) LaunchGateway(g *harness.Node, u *Upstream, urls []string, flags ...string) *harness.Node {
	c.T.Helper()
	if g.API == "" {
		g.API, g.Gateway = FreeAddr(c.T), FreeAddr(c.T)
	}
	block := GatewaySettings(g.Gateway, u.URL, harness.Settings{"match": "POST /{path}"})
	block["account"] = "single"
	return c.LaunchGatewayWith(g, block, urls, flags...)
}

// LaunchGatewayWith is like LaunchGateway, for any gateway block.
func (c *Cluster) LaunchGatewayWith(g *harness.Node, block harness.Settings, urls []string, flags ...string) *harness.Node {
	c.T.Helper()
	file := filepath.Join(c.Dir, g.Name)
	settings, err := yaml.Marshal(harness.Settings{"nodes": strings.Join(urls, ","), "http_addr": g.API, "gateway": block})
	c.Must(err)
	c.Must(os.WriteFile(file+".yaml", settings, 0o600))
	g.Args = append([]string{cmp.Or(g.Binary, Binary), "gateway", "--config", file + ".yaml"}, flags...)
	g.Log = file + ".log"
	c.Must(g.Process.Start())
	c.T.Cleanup(func() {
		if g.Kill(); c.T.Failed() {
			c.T.Logf("the log of %s ends with:\n%s", g.Name, g.LogTail(15))
		}
	})
	return g
}

// GatewaySettings returns a gateway block that takes accounts from X-Account.
func GatewaySettings(addr, upstream string, routes ...harness.Settings) harness.Settings {
	return harness.Settings{"addr": addr, "upstream": upstream, "account": "header:X-Account", "routes": routes}
}

// StartGateway starts a gateway without a node and waits until it is ready.
func (c *Cluster) StartGateway(upstream string, routes ...harness.Settings) *harness.Node {
	c.T.Helper()
	addr, err := harness.FreeAddr()
	c.Must(err)
	api, err := harness.FreeAddr()
	c.Must(err)
	file := filepath.Join(c.Dir, "gateway-"+addr)
	settings, err := yaml.Marshal(harness.Settings{"nodes": strings.Join(c.URLs(), ","), "http_addr": api,
		"gateway": GatewaySettings(addr, upstream, routes...)})
	c.Must(err)
	c.Must(os.WriteFile(file+".yaml", settings, 0o600))
	g := &harness.Node{Name: "gateway", API: api, Gateway: addr,
		Process: harness.Process{Args: []string{Binary, "gateway", "--config", file + ".yaml"}, Log: file + ".log"}}
	c.T.Cleanup(g.Kill)
	c.RestartGateway(g)
	return g
}

// RestartGateway starts a gateway that has ended, and waits until it is ready.
func (c *Cluster) RestartGateway(g *harness.Node) {
	c.T.Helper()
	c.Must(g.Process.Start())
	Eventually(c.T, func() error { return g.Get(c.T.Context(), "/readyz", nil) })
}

// ChargeTen sends the same ten payments until each is accepted. The service must have run each of them once.
func ChargeTen(t *testing.T, u *Upstream, g *harness.Node) {
	t.Helper()
	twice := 0
	for i := range 10 {
		path := fmt.Sprint("/payment-", i)
		Eventually(t, func() error {
			if r := Charge(g.Gateway, path); r.Status != http.StatusCreated {
				return fmt.Errorf("%s: %s", path, r)
			}
			return nil
		})
		if u.Count(path) != 1 {
			twice++
		}
	}
	if twice > 0 {
		t.Fatalf("%d of 10 payments were charged again", twice)
	}
}

// AwaitCounts waits until a process exports these metrics.
func AwaitCounts(t *testing.T, n *harness.Node, want map[string]float64) {
	t.Helper()
	Eventually(t, func() error {
		m, err := n.Metrics(t.Context())
		for name, value := range want {
			if m[name] != value {
				return fmt.Errorf("%s: %s is %v, want %v (error %v)", n.Name, name, m[name], value, err)
			}
		}
		return nil
	})
}

// WaitForRoute waits until the cluster remembers a route.
func WaitForRoute(t *testing.T, api, token string) {
	t.Helper()
	k, err := remote.New(remote.Config{Nodes: []string{api}, Token: token})
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close(t.Context())
	for end := time.Now().Add(Timeout); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if l, err := k.ListRoutes(t.Context()); err == nil && len(l.Routes) > 0 {
			return
		}
	}
	t.Fatal("no gateway announces a route")
}

// RouteConfig returns a configuration with one protected route.
func RouteConfig(upstream, match string) string {
	return "gateway:\n  addr: 127.0.0.1:0\n  upstream: " + upstream + "\n  account: header:X-Account\n  routes:\n    - match: " + match + "\n"
}

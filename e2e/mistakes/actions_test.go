//go:build e2e && linux

package mistakes

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// These tests do what operators do, and count the charges. They use only files, signals, commands, and
// HTTP, so that ONCED_E2E_BINARY can show what each action costs with an earlier release. This file has the actions.

// routeTime is the timeout, the lease, and the lookup_after of the routes.
const routeTime = 2 * time.Second

// remembersRoutes reports whether the binary has onced routes, and the options that came with it.
var remembersRoutes = sync.OnceValue(func() bool {
	help, _ := exec.Command(rig.Binary, "--help").Output()
	return regexp.MustCompile(`(?m)^\s+routes\b`).Match(help)
})

// with returns a copy of settings, extended by more.
func with(settings harness.Settings, more harness.Settings) harness.Settings {
	all := maps.Clone(settings)
	maps.Copy(all, more)
	return all
}

// plainRoute returns a route without a lookup.
func plainRoute(path string) harness.Settings { return harness.Settings{"match": "POST " + path} }

// lookupRoute returns a route with a lookup that may ignore accounts.
func lookupRoute(path, lookup string) harness.Settings {
	d := routeTime.String()
	return with(plainRoute(path), harness.Settings{"on_unknown": "lookup", "lookup": "GET " + lookup + "/{key}", "timeout": d, "lease": d, "lookup_after": d})
}

// accountRoute returns a route whose lookup tells accounts apart.
func accountRoute(path string) harness.Settings {
	route := lookupRoute(path, "/charges")
	if remembersRoutes() {
		route["lookup_by_account"] = true
	}
	return route
}

// block returns the settings of a gateway in front of the bank, without its address.
func (b *bank) block(routes ...harness.Settings) harness.Settings {
	return rig.GatewaySettings("", b.URL, routes...)
}

// named returns a gateway block with the name of its service.
func named(block harness.Settings, service string) harness.Settings {
	if !remembersRoutes() {
		return block
	}
	return with(block, harness.Settings{"service": service})
}

// setGateway gives a process a gateway block for its next start.
func setGateway(n *harness.Node, block harness.Settings) {
	n.Settings["gateway"] = with(block, harness.Settings{"addr": n.Gateway})
}

// startWithGateways starts a cluster with a gateway in each node.
func startWithGateways(t *testing.T, count int, block harness.Settings) *rig.Cluster {
	t.Helper()
	c := rig.NewCluster(t, count, func(n *harness.Node) { setGateway(n, block) })
	startNew(c)
	return c
}

// startNew starts a new cluster, and waits for the feature level at which it remembers routes.
func startNew(c *rig.Cluster) {
	c.T.Helper()
	if c.StartNodes(); remembersRoutes() && c.Nodes[0].Binary == "" {
		c.Succeed("routes")
	}
}

// newStandalone returns a gateway without a node, for startStandalone.
func newStandalone(c *rig.Cluster, name, secretFile string, block harness.Settings) *harness.Node {
	g := &harness.Node{Name: name, API: rig.FreeAddr(c.T), Gateway: rig.FreeAddr(c.T)}
	g.Log = filepath.Join(c.Dir, name+".log")
	g.Settings = harness.Settings{"nodes": strings.Join(c.URLs(), ","), "http_addr": g.API, "gateway_secret_file": secretFile}
	setGateway(g, block)
	c.T.Cleanup(func() {
		if g.Kill(); c.T.Failed() {
			c.T.Logf("the log of %s ends with:\n%s", name, g.LogTail(15))
		}
	})
	return g
}

// startStandalone starts a gateway with its current settings, after it has stopped a running one.
func startStandalone(c *rig.Cluster, g *harness.Node) *harness.Node {
	c.T.Helper()
	c.Must(g.Stop(harness.StopTimeout))
	writeConfig(c, g, g.Settings)
	g.Args = []string{cmp.Or(g.Binary, rig.Binary), "gateway", "--config", configOf(g)}
	c.RestartGateway(g)
	return g
}

func configOf(n *harness.Node) string { return strings.TrimSuffix(n.Log, ".log") + ".yaml" }

func writeConfig(c *rig.Cluster, n *harness.Node, settings harness.Settings) {
	c.T.Helper()
	text, err := yaml.Marshal(settings)
	c.Must(err)
	c.Must(os.WriteFile(configOf(n), text, 0o600))
}

var reloadResult = regexp.MustCompile(`.*(reloaded the routes|reload failed).*`)

// reloadGateway changes the gateway block of a running process, and returns the result in its log.
func reloadGateway(c *rig.Cluster, n *harness.Node, block harness.Settings) (line string) {
	c.T.Helper()
	setGateway(n, block)
	var file harness.Settings
	c.Must(yaml.Unmarshal(rig.ContentOf(c.T, configOf(n)), &file))
	writeConfig(c, n, with(file, n.Settings))
	rig.Eventually(c.T, func() error {
		seen := len(rig.ContentOf(c.T, n.Log))
		c.Must(n.Signal(syscall.SIGHUP))
		rig.Eventually(c.T, func() error {
			if line = string(reloadResult.Find(rig.ContentOf(c.T, n.Log)[seen:])); line == "" {
				return fmt.Errorf("%s does not reload", n.Name)
			}
			return nil
		})
		if strings.Contains(line, "reload again when it can") { // The cluster has no leader.
			return errors.New(line)
		}
		return nil
	})
	return line
}

// acceptRoutes accepts the changes that gateways ask for. Earlier releases accept all changes by themselves.
func acceptRoutes(c *rig.Cluster, texts ...string) {
	c.T.Helper()
	if remembersRoutes() {
		c.Await([]string{"routes", "accept", "--yes"}, "Accepted").Want(c.T, 0, texts...)
	}
}

// awaitLog waits until a process has logged the texts.
func awaitLog(t *testing.T, n *harness.Node, texts ...string) {
	t.Helper()
	rig.Eventually(t, func() error { return rig.ContainsAll(n.LogTail(1000), texts...) })
}

// wantRefused verifies that a gateway responds to payments with 503, and does not charge for them.
func (b *bank) wantRefused(t *testing.T, list []payment, g *harness.Node) {
	t.Helper()
	for _, p := range list {
		before := b.count(p)
		if r := p.send(g); r.Status != 503 || b.count(p) != before {
			t.Fatalf("%v had %d charges, and has %d after %s responded with %s", p, before, b.count(p), g.Name, r)
		}
	}
}

// killLeader kills the leader while a crowd pays, and starts it again after more payments.
func killLeader(c *rig.Cluster, payers *crowd) {
	c.T.Helper()
	leader := c.AwaitLeader()
	leader.Kill()
	payers.wait()
	c.StartNodes(leader)
}

// withOldNames changes a gateway block to the only names that releases before 1.0.0 know, and returns it.
func withOldNames(block harness.Settings) harness.Settings {
	rename := func(settings harness.Settings, name, old string) {
		if value, ok := settings[name]; ok {
			settings[old] = value
			delete(settings, name)
		}
	}
	rename(block, "account", "tenant")
	for _, route := range block["routes"].([]harness.Settings) {
		rename(route, "lookup", "probe")
		rename(route, "lookup_after", "probe_after")
		if route["on_unknown"] == "lookup" {
			route["on_unknown"] = "probe"
		}
	}
	return block
}

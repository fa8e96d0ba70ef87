//go:build linux

package e2e

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/lab/nodes"
)

// The tests in mistakes*_test.go do what operators do, and count the charges. They use only files, signals, commands, and
// HTTP, so that ONCED_E2E_BINARY can show what each action costs with an earlier release. This file has the actions.

// routeTime is the timeout, the lease, and the probe_after of the routes.
const routeTime = 2 * time.Second

// remembersRoutes reports whether the binary has onced routes, and the options that came with it.
var remembersRoutes = sync.OnceValue(func() bool {
	help, _ := exec.Command(binary, "--help").Output()
	return regexp.MustCompile(`(?m)^\s+routes\b`).Match(help)
})

// with returns a copy of settings, extended by more.
func with(settings nodes.Settings, more nodes.Settings) nodes.Settings {
	all := maps.Clone(settings)
	maps.Copy(all, more)
	return all
}

// plainRoute returns a route without a lookup.
func plainRoute(path string) nodes.Settings { return nodes.Settings{"match": "POST " + path} }

// lookupRoute returns a route with a lookup that may ignore accounts.
func lookupRoute(path, lookup string) nodes.Settings {
	d := routeTime.String()
	return with(plainRoute(path), nodes.Settings{"on_unknown": "probe", "probe": "GET " + lookup + "/{key}", "timeout": d, "lease": d, "probe_after": d})
}

// accountRoute returns a route whose lookup tells accounts apart.
func accountRoute(path string) nodes.Settings {
	route := lookupRoute(path, "/charges")
	if remembersRoutes() {
		route["probe_by_account"] = true
	}
	return route
}

// block returns the settings of a gateway in front of the bank, without its address.
func (b *bank) block(routes ...nodes.Settings) nodes.Settings {
	return gatewaySettings("", b.URL, routes...)
}

// named returns a gateway block with the name of its service.
func named(block nodes.Settings, service string) nodes.Settings {
	if !remembersRoutes() {
		return block
	}
	return with(block, nodes.Settings{"service": service})
}

// setGateway gives a process a gateway block for its next start.
func setGateway(n *nodes.Node, block nodes.Settings) {
	n.Settings["gateway"] = with(block, nodes.Settings{"addr": n.Gateway})
}

// startWithGateways starts a cluster with a gateway in each node.
func startWithGateways(t *testing.T, count int, block nodes.Settings) *cluster {
	t.Helper()
	c := newCluster(t, count, func(n *nodes.Node) { setGateway(n, block) })
	c.startNew()
	return c
}

// startNew starts a new cluster, and waits for the feature level at which it remembers routes.
func (c *cluster) startNew() {
	c.t.Helper()
	if c.start(); remembersRoutes() && c.Nodes[0].Binary == "" {
		c.succeed("routes")
	}
}

// newStandalone returns a gateway without a node, for startStandalone.
func (c *cluster) newStandalone(name, secretFile string, block nodes.Settings) *nodes.Node {
	g := &nodes.Node{Name: name, API: unusedAddr(c.t), Gateway: unusedAddr(c.t)}
	g.Log = filepath.Join(c.dir, name+".log")
	g.Settings = nodes.Settings{"nodes": strings.Join(c.URLs(), ","), "http_addr": g.API, "gateway_secret_file": secretFile}
	setGateway(g, block)
	c.t.Cleanup(func() {
		if g.Kill(); c.t.Failed() {
			c.t.Logf("the log of %s ends with:\n%s", name, g.LogTail(15))
		}
	})
	return g
}

// startStandalone starts a gateway with its current settings, after it has stopped a running one.
func (c *cluster) startStandalone(g *nodes.Node) *nodes.Node {
	c.t.Helper()
	c.must(g.Stop(nodes.StopTimeout))
	c.writeConfig(g, g.Settings)
	g.Args = []string{cmp.Or(g.Binary, binary), "gateway", "--config", configOf(g)}
	c.restartGateway(g)
	return g
}

func configOf(n *nodes.Node) string { return strings.TrimSuffix(n.Log, ".log") + ".yaml" }

func (c *cluster) writeConfig(n *nodes.Node, settings nodes.Settings) {
	c.t.Helper()
	text, err := yaml.Marshal(settings)
	c.must(err)
	c.must(os.WriteFile(configOf(n), text, 0o600))
}

var reloadResult = regexp.MustCompile(`.*(reloaded the routes|reload failed).*`)

// reload changes the gateway block of a running process, and returns the result in its log.
func (c *cluster) reload(n *nodes.Node, block nodes.Settings) (line string) {
	c.t.Helper()
	setGateway(n, block)
	var file nodes.Settings
	c.must(yaml.Unmarshal(contentOf(c.t, configOf(n)), &file))
	c.writeConfig(n, with(file, n.Settings))
	eventually(c.t, func() error {
		seen := len(contentOf(c.t, n.Log))
		c.must(n.Signal(syscall.SIGHUP))
		eventually(c.t, func() error {
			if line = string(reloadResult.Find(contentOf(c.t, n.Log)[seen:])); line == "" {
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

// operate runs a command that calls the cluster.
func (c *cluster) operate(args ...string) output {
	c.t.Helper()
	return run(c.t, append(args, "--nodes", strings.Join(c.URLs(), ","))...)
}

// succeed repeats a command until it succeeds.
func (c *cluster) succeed(args ...string) {
	c.t.Helper()
	eventually(c.t, func() error {
		if o := c.operate(args...); o.code != 0 {
			return errors.New(o.text)
		}
		return nil
	})
}

// await repeats a command until it prints the texts.
func (c *cluster) await(command []string, texts ...string) (o output) {
	c.t.Helper()
	eventually(c.t, func() error {
		o = c.operate(command...)
		return containsAll(o.text, texts...)
	})
	return o
}

// accept accepts the changes that gateways ask for. Earlier releases accept all changes by themselves.
func (c *cluster) accept(texts ...string) {
	c.t.Helper()
	if remembersRoutes() {
		c.await([]string{"routes", "accept", "--yes"}, "Accepted").want(c.t, 0, texts...)
	}
}

func containsAll(text string, parts ...string) error {
	if i := slices.IndexFunc(parts, func(part string) bool { return !strings.Contains(text, part) }); i >= 0 {
		return fmt.Errorf("%q is missing in:\n%s", parts[i], text)
	}
	return nil
}

// awaitLog waits until a process has logged the texts.
func awaitLog(t *testing.T, n *nodes.Node, texts ...string) {
	t.Helper()
	eventually(t, func() error { return containsAll(n.LogTail(1000), texts...) })
}

// wantRefused verifies that a gateway responds to payments with 503, and does not charge for them.
func (b *bank) wantRefused(t *testing.T, list []payment, g *nodes.Node) {
	t.Helper()
	for _, p := range list {
		before := b.count(p)
		if r := p.send(g); r.status != 503 || b.count(p) != before {
			t.Fatalf("%v had %d charges, and has %d after %s responded with %s", p, before, b.count(p), g.Name, r)
		}
	}
}

// killLeader kills the leader while a crowd pays, and starts it again after more payments.
func (c *cluster) killLeader(payers *crowd) {
	c.t.Helper()
	leader := c.leader()
	leader.Kill()
	payers.wait()
	c.start(leader)
}

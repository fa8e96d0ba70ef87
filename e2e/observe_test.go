//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/lab/nodes"
)

// awaitCounts waits until a process exports these metrics.
func awaitCounts(t *testing.T, n *nodes.Node, want map[string]float64) {
	t.Helper()
	eventually(t, func() error {
		m, err := n.Metrics(t.Context())
		for name, value := range want {
			if m[name] != value {
				return fmt.Errorf("%s: %s is %v, want %v (error %v)", n.Name, name, m[name], value, err)
			}
		}
		return nil
	})
}

// TestObserveAndSwitch observes an Express route at a node's gateway and a standalone one, stops the cluster, and switches
// to mode: protect.
func TestObserveAndSwitch(t *testing.T) {
	t.Parallel()
	const route = "POST /orders/:id/pay"
	observed := func(prefix, result string) string {
		return fmt.Sprintf(`%s_observed_total{result=%q,route=%q}`, prefix, result, route)
	}
	u := newUpstream(t)
	c := newCluster(t, 1, func(n *nodes.Node) {
		n.Settings["gateway"] = gatewaySettings(n.Gateway, u.URL, nodes.Settings{"match": route, "mode": "observe"})
	})
	c.start()
	node, g := c.Nodes[0], &nodes.Node{Name: "gateway", API: unusedAddr(t), Gateway: unusedAddr(t)}
	file := filepath.Join(c.dir, "gateway.yaml")
	configure := func(mode string) {
		text, err := yaml.Marshal(nodes.Settings{
			"nodes": c.URLs()[0], "http_addr": g.API, "gateway": gatewaySettings(g.Gateway, u.URL, nodes.Settings{"match": route, "mode": mode}),
		})
		c.must(err)
		c.must(os.WriteFile(file, text, 0o600))
	}
	configure("observe")
	g.Args, g.Log = []string{binary, "gateway", "--config", file, "--request-timeout=3s"}, file+".log"
	c.must(g.Process.Start())
	t.Cleanup(g.Kill)
	awaitCheck(t, g, "/readyz", "")
	pay := func(at *nodes.Node, path string, charges int) {
		t.Helper()
		if r := charge(at.Gateway, path); r.status != http.StatusCreated || u.count(path) != charges {
			t.Fatalf("%s: %s after %d charges, want %d", path, r, u.count(path), charges)
		}
	}

	pay(g, "/orders/1/pay", 1)
	awaitCounts(t, node, map[string]float64{"onced_write_duration_seconds_count": 1})
	pay(g, "/orders/1/pay", 2)
	pay(node, "/orders/1/pay", 3)
	pay(g, "/order/2/pay", 1)
	pay(node, "/order/3/pay", 1)
	awaitCounts(t, node, map[string]float64{
		observed("onced", "replayed"): 2, observed("onced_gateway", "replayed"): 1, `onced_unmatched_total{request="POST /order/{id}/pay"}`: 2,
	})
	status := run(t, "status", "--nodes", c.URLs()[0])
	status.text = strings.Join(strings.Fields(status.text), " ")
	status.want(t, 0, "These routes only observe", "1 2 0 0 0 0 0 "+route, "2 POST /order/{id}/pay")

	node.Kill()
	pay(g, "/orders/4/pay", 1)
	c.must(g.Get(t.Context(), "/readyz", nil))
	awaitCounts(t, g, map[string]float64{observed("onced_gateway", "unrecorded"): 1})
	c.start()
	awaitCounts(t, node, map[string]float64{observed("onced", "unrecorded"): 1})

	configure("protect")
	c.must(g.Signal(syscall.SIGHUP))
	eventually(t, func() error {
		if !strings.Contains(g.LogTail(1000), "reloaded the routes") {
			return fmt.Errorf("%s has not reloaded", g.Name)
		}
		return nil
	})
	if r, err := retry(t.Context(), func() reply { return charge(g.Gateway, "/orders/1/pay") }); r.body != "charge 1 for /orders/1/pay" || u.count("/orders/1/pay") != 3 {
		t.Errorf("after the switch: %s, error %v, %d charges", r, err, u.count("/orders/1/pay"))
	}
}

//go:build e2e && linux

package gateway

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// TestObserveAndSwitch observes an Express route at a node's gateway and a standalone one, stops the cluster, and switches
// to mode: protect.
func TestObserveAndSwitch(t *testing.T) {
	t.Parallel()
	const route = "POST /orders/:id/pay"
	observed := func(prefix, result string) string {
		return fmt.Sprintf(`%s_observed_total{result=%q,route=%q}`, prefix, result, route)
	}
	u := rig.NewUpstream(t)
	c := rig.NewCluster(t, 1, func(n *harness.Node) {
		n.Settings["gateway"] = rig.GatewaySettings(n.Gateway, u.URL, harness.Settings{"match": route, "mode": "observe"})
	})
	c.StartNodes()
	node, g := c.Nodes[0], &harness.Node{Name: "gateway", API: rig.FreeAddr(t), Gateway: rig.FreeAddr(t)}
	file := filepath.Join(c.Dir, "gateway.yaml")
	configure := func(mode string) {
		text, err := yaml.Marshal(harness.Settings{
			"nodes": c.URLs()[0], "http_addr": g.API, "gateway": rig.GatewaySettings(g.Gateway, u.URL, harness.Settings{"match": route, "mode": mode}),
		})
		c.Must(err)
		c.Must(os.WriteFile(file, text, 0o600))
	}
	configure("observe")
	g.Args, g.Log = []string{rig.Binary, "gateway", "--config", file, "--request-timeout=3s"}, file+".log"
	c.Must(g.Process.Start())
	t.Cleanup(g.Kill)
	awaitCheck(t, g, "/readyz", "")
	pay := func(at *harness.Node, path string, charges int) {
		t.Helper()
		if r := rig.Charge(at.Gateway, path); r.Status != http.StatusCreated || u.Count(path) != charges {
			t.Fatalf("%s: %s after %d charges, want %d", path, r, u.Count(path), charges)
		}
	}

	pay(g, "/orders/1/pay", 1)
	rig.AwaitCounts(t, node, map[string]float64{"onced_write_duration_seconds_count": 1})
	pay(g, "/orders/1/pay", 2)
	pay(node, "/orders/1/pay", 3)
	pay(g, "/order/2/pay", 1)
	pay(node, "/order/3/pay", 1)
	rig.AwaitCounts(t, node, map[string]float64{
		observed("onced", "replayed"): 2, observed("onced_gateway", "replayed"): 1, `onced_unmatched_total{request="POST /order/{id}/pay"}`: 2,
	})
	status := rig.Run(t, "status", "--nodes", c.URLs()[0])
	status.Text = strings.Join(strings.Fields(status.Text), " ")
	status.Want(t, 0, "These routes only observe", "1 2 0 0 0 0 0 "+route, "2 POST /order/{id}/pay")

	node.Kill()
	pay(g, "/orders/4/pay", 1)
	c.Must(g.Get(t.Context(), "/readyz", nil))
	rig.AwaitCounts(t, g, map[string]float64{observed("onced_gateway", "unrecorded"): 1})
	c.StartNodes()
	rig.AwaitCounts(t, node, map[string]float64{observed("onced", "unrecorded"): 1})

	configure("protect")
	c.Must(g.Signal(syscall.SIGHUP))
	rig.Eventually(t, func() error {
		if !strings.Contains(g.LogTail(1000), "reloaded the routes") {
			return fmt.Errorf("%s has not reloaded", g.Name)
		}
		return nil
	})
	if r, err := rig.Retry(t.Context(), func() rig.Reply { return rig.Charge(g.Gateway, "/orders/1/pay") }); r.Body != "charge 1 for /orders/1/pay" || u.Count("/orders/1/pay") != 3 {
		t.Errorf("after the switch: %s, error %v, %d charges", r, err, u.Count("/orders/1/pay"))
	}
}

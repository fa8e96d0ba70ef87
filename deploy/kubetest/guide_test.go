//go:build long

package kubetest

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/onced/onced/lab/testenv"
)

const (
	release   = "faf502fd" // 1.3.0
	settings  = "nodes/onced.yaml"
	clusterID = `cluster ([0-9a-f]{32})`

	getNodes    = "kubectl -n onced get pods "
	getGateways = "kubectl -n payments get pods -l onced-gateway "
)

func TestMain(m *testing.M) { testenv.RunWithVerdict(m, nil) }

// TestGuide follows docs/kubernetes.md from the installation of an earlier release to a restore.
func TestGuide(t *testing.T) {
	testenv.Processes(t)
	if os.Getenv("ONCED_KUBECONFIG") == "" {
		t.Skip("not in this run: scripts/test kubernetes runs this test on the cluster of ONCED_KUBECONFIG")
	}
	c, err := openCluster(t)
	must(t, err)
	t.Cleanup(c.cleanUp)
	source := t.TempDir()
	output(t, exec.Command("bash", "-o", "pipefail", "-c", `git -C ../.. archive "$0" -- . ':!e2e' | tar -x -C "$1"`, release, source))
	old, current, relay := c.build("old", source+"/cmd/onced"), c.build("current", "../../cmd/onced"), c.build("relay", "relay")

	c.use(old)
	c.follow("Install")
	id := find(t, clusterID, c.connect())
	c.follow("Run the gateway as a sidecar")
	charges := newCharges(c, old, relay)
	verify := func() {
		want(t, "the cluster", find(t, clusterID, c.connect()), id)
		charges.verify()
	}

	c.use(current)
	charges.undisturbed(charges.service, func() {
		c.follow("Upgrade or change a setting")
		c.rollOutGateways()
	})
	for _, get := range []string{getNodes, getGateways} {
		want(t, "the number of upgraded pods", strings.Count(c.shell(get+"-o jsonpath={..spec.containers..image}"), current.image()), 3)
	}
	verify()
	c.scrape(charges)

	// onced-0 is the node that creates clusters. It must not create a second one, even without cluster_id.
	charges.undisturbed(charges.service, func() { c.follow("Replace a lost volume") })
	verify()

	c.set(settings, "cluster_id", id)
	charges.undisturbed(charges.service, func() { c.follow("Upgrade or change a setting") })
	c.loseMachine(charges)
	verify()

	c.misplaceData(charges, id)
	c.follow("All volumes appear empty")
	verify()

	c.follow("Back up")
	for _, repair := range []string{"Recover from one volume", "Restore a backup"} {
		c.follow("Pause the nodes")
		c.input = id + "\n"
		var out string
		for _, line := range c.commands(repair) {
			if out = c.run(line); strings.Contains(line, " delete pod ") {
				c.await(getNodes+"-o jsonpath={..phase}", "^Running Running Running$")
			}
		}
		id = find(t, "Created the new "+clusterID, out)
		c.set(settings, "cluster_id", id)
		c.follow("Resume the nodes")
		c.rollOutGateways()
		want(t, "the new cluster", find(t, clusterID, c.connect()), id)
		c.wantKeys(charges) // In the gap, a lookup would also replay a key that the cluster has lost.
		charges.verify()
	}
	charges.payNew(charges.service)
	charges.verify()
}

// connect waits until the cluster is healthy and has three voters, and returns its status.
func (c *cluster) connect() string {
	c.await(getNodes+"-o jsonpath={..ready}", "^true true true$")
	return c.await(c.begin("Connect to the cluster"), `(?s)^healthy(.* yes ){3}`)
}

// rollOutGateways applies the gateway's manifests, and waits until the old pods are gone.
func (c *cluster) rollOutGateways() {
	c.run("kubectl apply -k gateway", "kubectl -n payments rollout status deployment/payments")
	c.await(getGateways+"-o jsonpath={..phase}", "^Running Running Running$")
}

// loseMachine stops the machine with the leader and a gateway under load, and replaces it.
func (c *cluster) loseMachine(charges *charges) {
	spared := c.shell("kubectl -n payments get pod outside -o jsonpath={.spec.nodeName}")
	const on = "--field-selector spec.nodeName="
	survivor := c.shell(getNodes + on + spared + " -o jsonpath={.items[0].metadata.name}")
	leader := find(c.t, `leader (onced-\d)`, c.connect())
	for tries := 0; leader == survivor; tries++ {
		if tries == 5 {
			c.t.Fatalf("%s wins every election", leader)
		}
		c.run("kubectl -n onced delete pod " + leader)
		leader = find(c.t, `leader (onced-\d)`, c.connect())
	}
	machine := c.shell(getNodes + leader + " -o jsonpath={.spec.nodeName}")
	gatewayOn := func(machine string) string {
		return c.shell(getGateways + on + machine + " -o jsonpath={.items[0].status.podIP}")
	}
	alive, dead := gatewayOn(spared), gatewayOn(machine)

	// Only the way to the dead gateway may fail, so the clients of a surviving gateway need no retry.
	charges.undisturbed(alive+":8080", func() {
		failures := charges.load(charges.service, 24, func() {
			charges.payNew(charges.service) // Meanwhile, the other clients start their charges.
			c.machines("stop", machine)
			stopped := time.Now()
			c.await(`kubectl -n payments get endpointslices -o 'jsonpath={range ..endpoints[*]}{.addresses[0]}={.conditions.ready} {end}'`,
				regexp.QuoteMeta(dead)+"=false")
			c.t.Logf("the Service listed the dead pod for %.0f s", time.Since(stopped).Seconds())
		})
		if len(failures) == 0 {
			testenv.Inconclusive(c.t, "the loss of the machine has interrupted no request")
		}
		c.await(c.begin("Connect to the cluster", "onced-0", survivor), "^degraded: "+leader+" is down")
		c.run(getNodes)

		c.follow("Replace a lost machine", "MACHINE", machine)
		wait := c.begin("Replace a lost volume", "onced-0", leader)
		c.await(getNodes+leader+" -o jsonpath={.status.conditions..reason}", "Unschedulable")
		c.machines("start", machine)
		c.run(wait)
	})
}

// misplaceData restarts all nodes with wrong data directories, and then corrects the setting in the user's file.
func (c *cluster) misplaceData(charges *charges, id string) {
	dataDir := render(c.t, manifests+"nodes").setting(c.t, "data_dir")
	for _, wrong := range []struct{ dir, message string }{
		{"/not-mounted", "read-only file system"},
		{dataDir + "-empty", "no peer belongs to cluster " + id},
	} {
		c.set(settings, "data_dir", wrong.dir)
		c.run("kubectl apply -k nodes", "kubectl -n onced delete pod onced-0 onced-1 onced-2")
		c.await("kubectl -n onced logs -l app.kubernetes.io/name=onced --tail 100", wrong.message)
	}
	gateway := c.shell(getGateways+"-o jsonpath={.items[0].status.podIP}") + ":8080"
	want(c.t, "the status of a retry without a cluster", charges.attempt(gateway, 1).status, http.StatusServiceUnavailable)
	want(c.t, "the gateways' readiness without a cluster", c.shell(getGateways+"-o jsonpath={..containerStatuses..ready}"), "true true true")
	c.set(settings, "data_dir", dataDir)
}

// wantKeys verifies that the cluster has a record of each charge.
func (c *cluster) wantKeys(charges *charges) {
	keys := c.shell("onced keys list --all-tenants --state completed --all")
	want(c.t, "the number of keys", int64(strings.Count(keys, "order-")), charges.orders.Load())
}

// scrape reads the metrics with the ports and credentials of the monitors.
func (c *cluster) scrape(charges *charges) {
	c.run("kubectl create namespace monitoring")
	want(c.t, "the command that needs the Prometheus Operator", c.begin("Monitoring"), "kubectl apply -k monitoring")
	status := func(get, dir, port string, header http.Header) int {
		addr := c.shell(get+"-o jsonpath={.items[0].status.podIP}") + render(c.t, manifests+dir).listenAddr(c.t, intstr.FromString(port))
		return charges.send(http.MethodGet, addr+"/metrics", header, "").status
	}
	monitors := render(c.t, manifests+"monitoring")
	nodes, gateways := monitors.serviceMonitor.Spec.Endpoints[0], monitors.podMonitor.Spec.PodMetricsEndpoints[0]
	secret := nodes.Authorization.Credentials
	token := c.shell(fmt.Sprintf("kubectl -n onced get secret %s -o jsonpath={.data.%s} | base64 -d", secret.Name, secret.Key))
	want(c.t, "a node's metrics", status(getNodes, "nodes", nodes.Port, http.Header{"Authorization": {"Bearer " + token}}), http.StatusOK)
	want(c.t, "a node's metrics without a token", status(getNodes, "nodes", nodes.Port, nil), http.StatusUnauthorized)
	want(c.t, "a gateway's metrics", status(getGateways, "gateway", *gateways.Port, nil), http.StatusOK)
}

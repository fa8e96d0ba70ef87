//go:build e2e && linux

package frameworks

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// callers are running services, one in each language, with one order each.
type callers []order

// startCallers starts the services with a list of nodes.
func startCallers(t *testing.T, urls ...string) (c callers) {
	t.Helper()
	for _, f := range frameworks {
		if slices.Contains([]string{"express5", "flask", "nethttp"}, f.name) {
			f.require(t)
			c = append(c, newOrder(t, f.start(t, newProvider(t, urls[0]), options{nodes: strings.Join(urls, ",")})))
		}
	}
	return c
}

// newOrders returns other orders for the same services.
func (c callers) newOrders() (orders callers) {
	for _, o := range c {
		orders = append(orders, newOrder(o.T, o.service))
	}
	return orders
}

// sendAll sends each order once, at the same time.
func (c callers) sendAll() []reply {
	replies := make([]reply, len(c))
	var requests sync.WaitGroup
	for i, o := range c {
		requests.Go(func() { replies[i] = o.send(request{}) })
	}
	requests.Wait()
	return replies
}

// pay sends each order until its service is available, and expects this number of charges.
func (c callers) pay(charges int, replayed bool) {
	for i, got := range c.sendAll() {
		o := c[i]
		o.Helper()
		eventually(o.T, func() error {
			if got.fields.Code == "unavailable" {
				got = o.send(request{})
				return errors.New(o.service.framework.name + " is unavailable")
			}
			return nil
		})
		o.wantReceipt(got, charges, replayed)
	}
}

// wantLog waits until the log of each service contains all texts.
func (c callers) wantLog(texts ...string) {
	for _, o := range c {
		eventually(o.T, func() error {
			log, err := os.ReadFile(o.service.Log)
			for _, text := range texts {
				if !strings.Contains(string(log), text) {
					return errors.Join(err, fmt.Errorf("the log of %s lacks %q", o.service.framework.name, text))
				}
			}
			return nil
		})
	}
}

func ownCluster(t *testing.T, count int) *harness.Cluster {
	t.Helper()
	c, err := startCluster(t.TempDir(), count)
	if c != nil {
		t.Cleanup(func() { c.Kill() })
	}
	must(t, err)
	return c
}

func clusterIDOf(t *testing.T, n *harness.Node) string {
	t.Helper()
	s, err := n.Status(t.Context())
	must(t, err)
	return s.ClusterID
}

// startAlone starts a stopped node without its peers, and waits until it is ready.
func startAlone(t *testing.T, c *harness.Cluster, n *harness.Node) {
	t.Helper()
	n.Settings["peers"] = ""
	must(t, n.Start())
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	must(t, c.WaitReady(ctx, n))
}

// rebuild replaces a node with a cluster of its own at the same address.
func rebuild(t *testing.T, c *harness.Cluster, n *harness.Node) {
	t.Helper()
	n.Kill()
	must(t, os.RemoveAll(n.Data))
	startAlone(t, c, n)
}

func runOnced(t *testing.T, args ...string) {
	t.Helper()
	path, err := binary()
	must(t, err)
	must(t, run(".", append([]string{path}, args...)...))
}

// TestRebuiltNode fails over to a node that was rebuilt without peers. The last member still replays.
func TestRebuiltNode(t *testing.T) {
	t.Parallel()
	c := ownCluster(t, 3)
	leader, err := c.WaitLeader(t.Context())
	must(t, err)
	rebuilt, last := c.Except(leader)[0], c.Except(leader)[1]
	orders := startCallers(t, "http://"+leader.API, "http://"+rebuilt.API, "http://"+last.API)
	orders.pay(1, false)
	rebuild(t, c, rebuilt)
	leader.Kill()
	for i, got := range orders.sendAll() {
		if orders[i].wantCharges(1); got.status != http.StatusCreated {
			orders[i].wantProblem(got, http.StatusServiceUnavailable, "unavailable")
		}
	}
	must(t, leader.Start())
	orders.pay(1, true)
}

// TestMistypedAddress lists a node of another cluster first.
func TestMistypedAddress(t *testing.T) {
	t.Parallel()
	c, other := ownCluster(t, 3), ownCluster(t, 1)
	urls := append(other.URLs(), c.URLs()[1:]...)
	orders := startCallers(t, urls...)
	orders.pay(1, false)
	other.Kill()
	orders.pay(1, true)
}

// TestStrayNodeAlone starts the callers while only a node of another cluster responds.
func TestStrayNodeAlone(t *testing.T) {
	t.Parallel()
	c, other := ownCluster(t, 3), ownCluster(t, 1)
	must(t, c.Stop())
	orders := startCallers(t, append(other.URLs(), c.URLs()[1:]...)...)
	for i, got := range orders.sendAll() {
		orders[i].wantProblem(got, http.StatusServiceUnavailable, "unavailable")
		orders[i].wantCharges(0)
	}
	orders.wantLog(other.Nodes[0].API+" is in cluster "+clusterIDOf(t, other.Nodes[0]), "correct the list of nodes")
	must(t, c.Start())
	orders.pay(1, false)
}

// TestRestoreAndRecover replaces the cluster twice while the callers run. A stray node comes first in their list.
func TestRestoreAndRecover(t *testing.T) {
	t.Parallel()
	c := ownCluster(t, 3)
	stray, n := c.Nodes[0], c.Nodes[2]
	orders := startCallers(t, c.URLs()...)
	orders.pay(1, false)
	backup := filepath.Join(t.TempDir(), "backup")
	runOnced(t, "backup", "--nodes", "http://"+n.API, backup)
	c.Kill()
	rebuild(t, c, stray)

	must(t, os.RemoveAll(n.Data))
	runOnced(t, "restore", "--data-dir", n.Data, "--node-id", n.Name, backup)
	startAlone(t, c, n)
	orders.pay(1, true)
	restored := clusterIDOf(t, n)
	orders.wantLog("no longer responds", restored)
	later := orders.newOrders()
	later.pay(1, false)

	n.Kill()
	runOnced(t, "recover", "--data-dir", n.Data, "--node-id", n.Name, "--yes", restored)
	startAlone(t, c, n)
	orders.pay(1, true)
	later.pay(1, true)
}

// TestNewDeveloperNode replaces a single node on loopback with an empty one, which would run the orders again.
func TestNewDeveloperNode(t *testing.T) {
	t.Parallel()
	c := ownCluster(t, 1)
	orders := startCallers(t, c.URLs()...)
	orders.pay(1, false)
	rebuild(t, c, c.Nodes[0])
	for i, got := range orders.sendAll() {
		orders[i].wantProblem(got, http.StatusServiceUnavailable, "unavailable")
		orders[i].wantCharges(1)
	}
	orders.wantLog("restart the caller")
}

// balancers are the commands and the configurations of load balancers that use round robin.
var balancers = map[string]struct {
	args           []string
	config, server string
}{
	"haproxy": {
		[]string{"-db", "-f"},
		"global\n maxconn 100\ndefaults\n mode tcp\n retries 0\n timeout connect 9s\n timeout client 3m\n timeout server 3m\n" +
			"listen nodes\n bind %[2]s\n balance roundrobin\n%[3]s",
		" server %s %s\n",
	},
	"nginx": {
		[]string{"-e", "stderr", "-c"},
		"daemon off; master_process off; pid %[1]s/pid; events {} http { access_log off; client_body_temp_path %[1]s;" +
			"proxy_temp_path %[1]s; fastcgi_temp_path %[1]s; uwsgi_temp_path %[1]s; scgi_temp_path %[1]s;" +
			"upstream nodes {\n%[3]s} server { listen %[2]s; location / { proxy_pass http://nodes; proxy_set_header Host $host; } } }",
		"server %[2]s; # %[1]s\n",
	},
}

// TestStrayNodeBehindBalancer gives the callers one address, on loopback. The stray node is there from the start, and
// remains when the cluster has stopped.
func TestStrayNodeBehindBalancer(t *testing.T) {
	t.Parallel()
	for program, b := range balancers {
		t.Run(program, func(t *testing.T) {
			testenv.Programs(t, program)
			t.Parallel()
			c, dir := ownCluster(t, 3), t.TempDir()
			stray := c.Nodes[0]
			rebuild(t, c, stray)
			addr, err := harness.FreeAddr()
			must(t, err)
			servers := ""
			for _, n := range c.Nodes {
				servers += fmt.Sprintf(b.server, n.Name, n.API)
			}
			file := filepath.Join(dir, "config")
			must(t, os.WriteFile(file, fmt.Appendf(nil, b.config, dir, addr, servers), 0o600))
			balancer := &harness.Process{Args: slices.Concat([]string{program}, b.args, []string{file}), Log: file + ".log"}
			must(t, balancer.Start())
			t.Cleanup(balancer.Kill)

			orders := startCallers(t, "http://"+addr)
			orders.pay(1, false)
			for range 3 {
				orders.pay(1, true)
			}
			c.Kill(c.Except(stray)...)
			for i, got := range orders.sendAll() {
				orders[i].wantCharges(1)
				orders[i].wantProblem(got, http.StatusServiceUnavailable, "unavailable")
			}
			orders.wantLog("is in cluster " + clusterIDOf(t, stray))
		})
	}
}

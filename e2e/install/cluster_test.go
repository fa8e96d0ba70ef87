//go:build e2e && long

package install

import (
	"fmt"
	"os"
	"slices"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/harness"
)

const (
	nodeURLs  = "http://n1:8480,http://n2:8480,http://n3:8480"
	nodeFiles = "/etc/onced/{secret,tokens} /root/env"

	nodeSettings = `
data_dir: /var/lib/onced
http_addr: 0.0.0.0:8480
cluster_addr: 0.0.0.0:8481
cluster_secret_file: /etc/onced/secret
tokens_file: /etc/onced/tokens
`
	gatewaySettings = `
token_file: /etc/onced/gateway-token
gateway_secret_file: /etc/onced/gateway-secret
gateway:
  addr: 0.0.0.0:8080
  upstream: http://app1:3000
  account: header:X-Account
  routes:
    - match: POST /charge
`
)

// cluster is set up by hand, without onced init. It has three nodes and two gateways, each on its own machine. The first
// gateway's machine also runs the payment provider.
type cluster struct {
	*site
	nodes, gateways []machine
}

func (s *site) installCluster() *cluster {
	if old := os.Getenv("ONCED_OLD_BINARY"); old != "" {
		s.host.run("cd ../1.1.0; dpkg-deb --raw-extract *.deb ../old; install %q ../old/usr/bin/onced; dpkg-deb -Znone --build ../old *.deb", old)
	}
	c := &cluster{s, []machine{s.boot("n1"), s.boot("n2"), s.boot("n3")}, []machine{s.boot("app1"), s.boot("app2")}}
	for _, m := range slices.Concat(c.nodes, c.gateways) {
		m.run("%s", forOldRelease(s.documented("Debian and Ubuntu")))
		m.expect("inactive\ninactive\ndisabled\ndisabled", "! systemctl is-active onced{,-gateway}; ! systemctl is-enabled onced{,-gateway}")
	}
	first := c.nodes[0]
	// Without settings, a node does not create a cluster, and systemd does not try again.
	first.await("systemctl is-failed onced || ! systemctl start onced")
	first.expect("0", "ls -A /var/lib/onced; systemctl show --value --property NRestarts onced")

	first.run(`onced secret /etc/onced/secret
		onced secret /etc/onced/gateway-secret
		onced token new --tenant ops --role operator,admin,backup >operator
		onced token new --tenant edge --role gateway >gateway
		tail -q -n 1 operator gateway >/etc/onced/tokens
		head -n 1 gateway >/etc/onced/gateway-token
		echo "export ONCED_NODES=%s ONCED_TOKEN=$(head -n 1 operator)" >env`, nodeURLs)
	for _, m := range c.nodes[1:] {
		first.copyTo(m, nodeFiles)
	}
	for _, m := range c.nodes {
		m.write("/etc/onced/onced.yaml", nodeSettings+"peers: n1=n1:8481,n2=n2:8481,n3=n3:8481")
		m.start("onced", "onced.yaml secret tokens")
	}
	c.awaitHealthy()
	c.gateways[0].run("systemd-run onced provider --addr 0.0.0.0:3000")
	c.gateways[0].await(": </dev/tcp/127.0.0.1/3000")
	for _, m := range c.gateways {
		first.copyTo(m, "/etc/onced/{gateway-secret,gateway-token}")
		m.write("/etc/onced/gateway.yaml", gatewaySettings+"nodes: "+nodeURLs)
		m.start("onced-gateway", "gateway.yaml gateway-secret gateway-token")
		m.awaitGateway()
	}
	return c
}

// start lets a service read its files in /etc/onced, and starts it.
func (m machine) start(service, files string) {
	m.run("cd /etc/onced; chown root:%s %s; chmod 640 %[2]s; systemctl enable --now %[1]s", service, files)
}

func (c *cluster) awaitHealthy() { c.nodes[0].await("onced status --ready && onced status") }

func (m machine) awaitGateway() { m.await("onced status --ready --nodes http://127.0.0.1:8482") }

// upgrade installs the new package everywhere, and then restarts one service at a time.
func (c *cluster) upgrade(load *load) {
	for _, m := range c.nodes {
		m.upgradePackage("onced", c.documented("Debian and Ubuntu"))
	}
	c.t.Logf("before the upgrade:\n%s", c.nodes[0].run("onced upgrade check --wait 2m"))
	for _, m := range c.nodes {
		m.run("onced upgrade check --wait 2m; systemctl restart onced")
		load.awaitCharges("upgraded " + m.name)
	}
	c.nodes[0].await("onced upgrade check --output json | jq -e '.remaining == [] and .feature_level == %d'", fsm.Version)
	c.t.Logf("after the upgrade:\n%s", c.nodes[0].run("onced upgrade check --wait 2m"))
	for _, m := range c.gateways {
		m.upgradePackage("onced-gateway", c.documented("Debian and Ubuntu"))
		m.run("systemctl restart onced-gateway")
		m.awaitGateway()
		load.awaitCharges("upgraded " + m.name)
	}
}

// checkService checks that systemd confines, reloads, and restarts a node.
func (c *cluster) checkService(m machine) {
	pid := m.pid("onced")
	m.expect("...CapBnd:\t0000000000000000\n...NoNewPrivs:\t1\n...", "cat /proc/%s/status", pid)
	m.expect("ro,...", "findmnt --task %s --noheadings --output VFS-OPTIONS /", pid)
	m.expect("", "cd /; sudo -u onced-gateway find /etc/onced/secret /var/{lib,backups}/onced -maxdepth 0 -readable")

	m.run("onced token new --tenant new --role client >token; tail -n 1 token >>/etc/onced/tokens; systemctl reload onced")
	m.await("ONCED_TOKEN=$(head -n 1 token) onced keys list --nodes http://%s:8480", m.name)

	m.run("kill -SEGV %s", pid)
	m.await("systemctl show --property NRestarts onced | grep -x NRestarts=1")
	c.awaitHealthy()
}

// replace deletes the disk of a node, and starts the node again under its name.
func (c *cluster) replace(m machine, load *load) {
	m.run("systemctl kill --signal KILL onced; systemctl stop onced; rm -r /var/lib/onced")
	load.awaitCharges("deleted the disk of " + m.name)
	m.run("echo 'replace: %s' >>/etc/onced/onced.yaml; systemctl start onced", m.name)
	c.awaitHealthy()

	// Without n1, the cluster needs the vote of the new node.
	c.nodes[0].removePackage(c.documented("Remove the package"))
	load.awaitCharges("replaced " + m.name + ", and purged the package on n1")
	c.nodes[0].run("dpkg --install /dist/1.3.0/*.deb; systemctl enable --now onced")
	c.awaitHealthy()
	load.awaitCharges("reinstalled n1 with its data")
}

// checkCharges repeats all requests, and checks that the provider has charged each of them exactly once.
func (c *cluster) checkCharges(load *load) {
	load.repeatAll(c.gateways[0])
	ledger, err := harness.ReadLedger(c.t.Context(), "http://"+c.gateways[0].ip+":3000")
	if err != nil {
		c.t.Fatal(err)
	}
	result := fmt.Sprintf("%d requests were repeated: %d charges, %d charged twice", load.sent.Load(), ledger.Total(), ledger.ChargedTwice())
	if int64(ledger.Total()) != load.sent.Load() || ledger.ChargedTwice() > 0 {
		c.t.Fatal(result)
	}
	c.t.Log("counted package:", result)
}

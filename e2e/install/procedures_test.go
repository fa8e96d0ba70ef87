//go:build e2e && long

package install

import (
	"encoding/csv"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// openRedisPort changes the settings of the nodes. It also shortens the time between backups.
func (p *production) openRedisPort() {
	p.operator.run(`printf 'redis_addr: 0.0.0.0:6380\nbackup_interval: 15s\n' | tee -a onced-setup/n?/onced.yaml`)
	p.step("nodes")
	for _, m := range p.nodes {
		m.run("systemctl restart onced")
		p.awaitHealthy()
	}
	for _, m := range p.services {
		m.awaitGateway()
	}
}

func (p *production) renew() {
	const serial = "openssl s_client -connect %s:8480 </dev/null | openssl x509 -noout -serial"
	old := p.operator.run(serial, p.nodes[0].ip)
	p.step("renew")
	p.step("nodes")
	for i, m := range p.nodes {
		renewed := p.operator.run("openssl x509 -noout -serial -in onced-setup/n%d/tls.crt", i+1)
		if renewed == old {
			p.t.Fatal("the certificate is still the same")
		}
		p.operator.expect(renewed, serial, m.ip)
	}
}

func (p *production) upgrade() {
	for _, m := range slices.Concat(p.nodes, p.services, []machine{p.laptop}) {
		m.run("dpkg --install /dist/1.3.0/*.deb")
	}
	if got := p.step("upgrade settings"); !strings.Contains(got, "All valid") {
		p.t.Fatalf("the check of the settings has printed:\n%s", got)
	}
	p.step("upgrade")
	p.awaitHealthy()
	p.operator.expect("3", "onced status | grep -cF v1.3.0")
	p.step("upgrade gateways")
	for _, m := range p.services {
		m.awaitGateway()
		m.expect("/usr/bin/onced", "sudo -u onced-gateway readlink /proc/%s/exe", m.pid("onced-gateway")) // not the deleted file
	}
}

// replaceMachine turns off the machine of n3, and gives the node one with another address.
func (p *production) replaceMachine() {
	p.site.host.run("docker kill %s", p.nodes[2].container)
	p.nodes[2] = p.bootNode("node4", "10.0.0.4", "1.3.0")
	p.inline("onced renew n3=10.0.0.4")
	p.step("nodes")
	p.inline("source onced-setup/env")
	p.awaitHealthy()
	p.inline("onced reconnect payments")
	p.step("gateways")
	p.step("prometheus")
}

// loseAndRestore wipes the disks of all nodes, and restores a backup. Customers send new requests and retries all the time.
func (p *production) loseAndRestore() {
	// Without load, the backup has no key in flight, which an operator would have to settle.
	tr, node := p.traffic, p.nodes[0]
	const newest = "ls /var/backups/onced/*.backup | tail -n 1"
	previous := node.run(newest)
	node.await(`test "$(%s)" != %s; ! ls /var/backups/onced/*.partial`, newest, previous)
	backup, backedUp := node.run(newest), len(tr.ledger())

	stopRedis := tr.start(tr.fresh(redisJob))
	stopHTTP := tr.start(tr.fresh(message), tr.fresh(payment))
	node.await("test $(wc -l </shared/ledger) -gt %d", backedUp+100)
	stopRetries := tr.start(tr.retries())
	p.wipeDisks()
	node.run("find /var/backups/onced -type f ! -path %s -delete", backup)
	p.checkRefusals()

	stopRedis()
	p.restore(backedUp)
	// A new payment waits for the attempts of the old cluster.
	p.operator.await("curl --fail -X POST https://shop.example.com/orders/1/pay -H 'Authorization: Bearer customer-7' -H 'Idempotency-Key: test-2'")
	stopHTTP()
	stopRetries()
	tr.failures = nil // Requests must fail while there is no cluster.
}

// wipeDisks restarts all nodes without their data, and checks that they serve nothing.
func (p *production) wipeDisks() {
	for _, m := range p.nodes {
		m.run("systemctl kill --signal KILL onced; systemctl stop onced")
	}
	for _, m := range p.nodes {
		m.run("find /var/lib/onced -mindepth 1 -delete; systemctl start onced")
	}
	for _, m := range p.nodes {
		m.await("journalctl _PID=%s | grep 'restore a backup'", m.pid("onced"))
	}
	p.refused("#restore-a-backup", "onced status")
	send := p.traffic.customer()
	for _, kind := range []func(string) request{message, payment, redisJob} {
		r := p.traffic.fresh(kind)()
		got := send(r)
		if got.Error == "" {
			p.t.Errorf("%v succeeded without a cluster", r)
		}
		p.t.Logf("without a cluster, %v gets %s", r, got.Error)
	}
}

// checkRefusals tries the shortcuts that would give the service an empty cluster, or hide its keys.
func (p *production) checkRefusals() {
	p.refused("has or had a cluster", "%s", p.block("init", "10.0.0.3", p.nodes[2].ip))
	p.refused("already connected", "%s", p.block("connect"))

	p.operator.run(`sudo onced init --setup other --service payments %s
		onced connect payments --setup other --config routes.yaml 10.0.1.1`, p.laptop.ip)
	const install = "scp -r other/%s %s:other && ssh %[2]s sudo onced install other"
	p.refused("no restore of it", install, "n1", p.nodes[0].ip)
	p.refused("no restore of it", install, "payments", p.services[0].ip)
	for _, m := range p.nodes {
		m.expect("active", "systemctl is-active onced; test ! -e /var/lib/onced/identity.json")
	}
}

// refused checks that the operator's commands fail with a message.
func (p *production) refused(message, format string, args ...any) {
	p.t.Helper()
	commands := fmt.Sprintf(format, args...)
	output, err := p.operator.try("exec 2>&1\n" + commands)
	p.t.Logf("$ %s\n%s", commands, output)
	if err == nil || !strings.Contains(output, message) {
		p.t.Errorf("want a failure with %q", message)
	}
}

var printedID = regexp.MustCompile(`\b[0-9a-f]{32}\b`)

// restore restores a backup that has the first effects of the ledger.
func (p *production) restore(backedUp int) {
	oldID := p.operator.run("echo $ONCED_CLUSTER_ID")
	p.step("stop")
	ids := slices.DeleteFunc(printedID.FindAllString(p.step("restore"), -1), func(id string) bool { return id == oldID })
	if len(ids) == 0 {
		p.t.Fatal("the restore has printed no new ID")
	}
	p.step("restored", "NEW_ID", ids[0])
	p.operator.await(`test "$(onced status | grep -cE ' (leader|follower) +yes ')" = 3`)

	p.operator.run("cat >keys.csv <<'END'\n%sEND", keysTable(p.traffic.ledger()[backedUp:]))
	p.step("import")
	// The Redis client stores its missing results itself.
	p.operator.run("python3 /shared/customer.py --store-since %d", backedUp)
	p.inline("onced token confirm --all")
	p.step("reconnect")
	p.inline("onced keys resume --all-tenants --reason restored")
}

// keysTable returns the effects of HTTP requests as CSV, with the columns that the page names.
func keysTable(effects []effect) string {
	rows := [][]string{{"key", "account", "method", "path", "status", "response", "order"}}
	for _, e := range effects {
		switch e.request {
		case message(e.Key):
			rows = append(rows, []string{e.Key, "7", "POST", e.Path, "201", e.Receipt, ""})
		case payment(e.Key):
			rows = append(rows, []string{e.Key, "7", "POST", e.Path, "201", e.Receipt, e.Key})
		}
	}
	var table strings.Builder
	csv.NewWriter(&table).WriteAll(rows) // A Builder never fails.
	return table.String()
}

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
	p.traffic.redis = true
}

func (p *production) renew() {
	const serial = "openssl s_client -connect %s:8480 </dev/null | openssl x509 -noout -serial"
	old := p.operator.run(serial, p.nodes[0].ip)
	p.step("renew")
	for i, m := range p.nodes {
		renewed := p.operator.run("openssl x509 -noout -serial -in onced-setup/n%d/tls.crt", i+1)
		if renewed == old {
			p.t.Fatal("the certificate is still the same")
		}
		p.operator.expect(renewed, serial, m.ip)
	}
}

func (p *production) upgrade() {
	for _, m := range slices.Concat(p.nodes, p.services, []machine{p.laptop, p.billing}) {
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

// changeRoutes tries the mistakes of an ordinary day, and then adds a route.
func (p *production) changeRoutes() {
	p.operator.run("cp -r onced-setup stale; sed -i 's/{order:int}/{order}/' onced-setup/payments/gateway.yaml")
	p.refused("onced routes accept", "onced deploy payments")
	p.operator.run("cp stale/payments/gateway.yaml onced-setup/payments")
	p.operator.run("echo '    - {match: POST /refunds, lookup: \"GET /requests/{key}\", lookup_by_account: true}' >>routes.yaml")
	p.refused("routes.yaml has changed", "onced deploy payments")
	p.inline("onced connect payments --config routes.yaml")
	p.inline("onced deploy payments")
	p.operator.await("onced routes | grep 'POST /refunds'")

	p.enter("onced renew && onced deploy nodes")
	p.refused("older copy", "onced renew --setup stale && onced deploy nodes --setup stale")
	p.refused("older copy", "rm stale/payments/connection.json; onced deploy payments --setup stale")
	p.operator.run("rm -r stale")
}

// changeMachines gives the service a fourth machine, and takes the first one away.
func (p *production) changeMachines() {
	installFiles := func() {
		p.step("haproxy")
		p.step("prometheus")
		p.checkPrometheus()
	}
	p.services = append(p.services, p.bootService(4, "1.3.0"))
	p.inline("onced connect payments 10.0.1.4")
	p.inline("onced deploy payments")
	installFiles()
	p.haproxy.await("journalctl --unit haproxy | grep 'payments-ready/10.0.1.4 .* 201 '")

	removed := p.services[0]
	p.services = p.services[1:]
	p.inline("onced connect payments --remove 10.0.1.1")
	installFiles()
	removed.run("systemctl disable --now onced-gateway")
}

// rotateKey follows docs/rotation.md.
func (p *production) rotateKey() {
	p.enter("onced renew --new-key && onced deploy nodes")
	p.operator.await("onced status | grep 'can be removed from the key files'")
}

func (p *production) retire() {
	p.inline("onced retire billing")
	p.billing.run("systemctl stop billing.socket billing")
	p.inline("onced deploy nodes")
	p.billing.expect("...401", `. /etc/onced/service.env
		curl --silent --write-out '%%{http_code}' --cacert $ONCED_CA --oauth2-bearer $ONCED_TOKEN ${ONCED_NODES%%%%,*}/v1/whoami`)
	p.awaitHealthy()
}

// replaceMachine turns off the machine of n3, and gives the node one with another address.
func (p *production) replaceMachine() {
	p.site.host.run("docker kill %s", p.nodes[2].container)
	p.nodes[2] = p.bootNode("node4", "10.0.0.4", "1.3.0")
	p.inline("onced renew n3=10.0.0.4")
	p.step("nodes")
	p.inline("source onced-setup/env")
	p.awaitHealthy()
	p.inline("onced reconnect")
	p.inline("onced deploy")
	p.billing.run("systemctl restart billing")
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
	node.run("! grep -aF key-1 %s && cp -p %[1]s /root", backup) // It is encrypted.
	p.rotateKey()

	stopRedis := tr.start(tr.fresh(redisJob))
	stopHTTP := tr.start(tr.fresh(message), tr.fresh(payment), tr.fresh(invoice))
	stopPages := tr.start(func() request { return homePage })
	node.await("test $(wc -l </shared/ledger) -gt %d", backedUp+100)
	stopRetries := tr.start(tr.retries())
	p.wipeDisks()
	node.run("rm /var/backups/onced/*; mv /root/*.backup /var/backups/onced")
	p.checkRefusals()

	stopRedis()
	p.restore(backedUp)
	// A new payment waits for the attempts of the old cluster.
	p.operator.await("curl --fail -X POST https://shop.example.com/orders/999999/pay -H 'Authorization: Bearer customer-7' -H 'Idempotency-Key: test-2'")
	stopHTTP()
	stopRetries()
	stopPages()
	p.t.Logf("counted production: %d page views during the restore", tr.views)
	// Protected requests must fail while there is no cluster.
	tr.failures = slices.DeleteFunc(tr.failures, func(failure string) bool { return !strings.Contains(failure, fmt.Sprint(homePage)) })
	tr.checkFailures("the restore")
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
	for _, kind := range []func(string) request{message, payment, invoice, redisJob} {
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

	p.operator.run(`sudo onced init --setup other --service payments --backup-dir /var/backups/onced %s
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
	p.steps = 0
	p.step("stop")
	ids := slices.DeleteFunc(printedID.FindAllString(p.step("restore"), -1), func(id string) bool { return id == oldID })
	if len(ids) == 0 {
		p.t.Fatal("the restore has printed no new ID")
	}
	p.step("restored", "NEW_ID", ids[0])
	p.operator.await(`test "$(onced status | grep -cE ' (leader|follower) +yes ')" = 3`)

	missing := p.traffic.ledger()[backedUp:]
	p.enter("cat >payments.csv <<'END'\n" + keysTable(missing, message, payment) + "END")
	p.enter("cat >billing.csv <<'END'\n" + keysTable(missing, invoice) + "END")
	p.step("import")
	// The Redis client stores its missing results itself.
	p.operator.run("python3 /shared/customer.py --store-since %d", backedUp)
	p.inline("onced token confirm --all")
	p.step("reconnect")
	p.operator.await("onced status | grep 'billing.*onced reconnect' || [ ${PIPESTATUS[1]} = 0 ]") // It has not restarted yet.
	p.enter("ssh -t 10.0.1.11 sudo systemctl restart billing")
	p.step("haproxy ID", "OLD_ID", oldID)
	p.haproxy.run("! grep %s /etc/haproxy/haproxy.cfg", oldID)
	p.inline("onced keys resume --service billing --all-tenants --reason restored")
	p.steps++ // the look at the status
	p.checkSteps(25, "a restore of two services")
}

// keysTable returns the effects of some kinds of requests as CSV, with the columns that the page names.
func keysTable(effects []effect, kinds ...func(string) request) string {
	rows := [][]string{{"key", "account", "method", "path", "status", "response", "order"}}
	for _, e := range effects {
		if slices.ContainsFunc(kinds, func(kind func(string) request) bool { return kind(e.Key) == e.request }) {
			rows = append(rows, []string{e.Key, "7", "POST", e.Path, "201", e.Receipt, strings.Trim(e.Path, "/abcdefghijklmnopqrstuvwxyz")})
		}
	}
	var table strings.Builder
	csv.NewWriter(&table).WriteAll(rows) // A Builder never fails.
	return table.String()
}

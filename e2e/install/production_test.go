//go:build e2e && long

package install

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// TestProduction follows docs/production.md as an operator with SSH and sudo, and runs its procedures under load.
// Both versions of the package are built from the working tree.
func TestProduction(t *testing.T) {
	requireDocker(t)
	p := newProduction(t)
	p.setUpNodes()
	p.checkSteps(11, "three healthy nodes")
	p.connectService()
	p.connectLibrary()
	p.traffic.withoutFailures("the test alert", p.loadAlerts)
	p.steps += len(p.nodes) // the mounts of the storage for backups
	p.checkSteps(38, "a protected request in two services, with backups and an alert that arrives")
	p.checkPrometheus()
	p.nodes[0].await("ls /shared/backups/*.backup")
	p.checkSecrets()

	p.openRedisPort()
	p.traffic.withoutFailures("a renewal", p.renew)
	p.traffic.withoutFailures("an upgrade", p.upgrade)
	p.traffic.withoutFailures("changes of the routes", p.changeRoutes)
	p.traffic.withoutFailures("changes of the service's machines", p.changeMachines)
	p.traffic.withoutFailures("the replacement of a machine", p.replaceMachine)
	p.traffic.withoutFailures("a rotation of the key", p.rotateKey)
	p.checkPrometheus()
	p.loseAndRestore()
	p.traffic.checkEffects()
	p.traffic.billing = false
	p.traffic.withoutFailures("the retirement of billing", p.retire)
	p.addSecondCluster()
	p.checkAllUsed()
}

// production has the machines of docs/production.md. All of them have the directory /shared.
type production struct {
	*page
	site                        *site
	shared                      string
	laptop, haproxy, prometheus machine
	billing                     machine // has a service with the middleware
	nodes, services             []machine
	operator                    shell // on the laptop, with the variables of the page's terminal
	traffic                     *traffic
}

func newProduction(t *testing.T) *production {
	// The host gets no address in this network, so its own networks can use the same range.
	s := newSite(t, "--subnet 10.0.0.0/16 --gateway 10.0.255.254 --opt com.docker.network.bridge.inhibit_ipv4=true")
	p := &production{site: s, shared: t.TempDir()}
	host(t, p.shared).run("chmod 755 .; mkdir backups; touch authorized_keys; install -m 666 /dev/null ledger; install -m 644 %q/e2e/install/testdata/*.py .", root(t))
	host(t, root(t)).run("CGO_ENABLED=0 go build -o %q/billing e2e/install/testdata/billing/main.go", p.shared)

	p.laptop = p.boot("laptop", "10.0.3.1")
	p.operator = p.laptop.asOperator("--interactive")
	p.operator.run("ssh-keygen -t ed25519 -N '' -f .ssh/id_ed25519; echo 'StrictHostKeyChecking accept-new' >.ssh/config")
	p.laptop.run("cp ~deploy/.ssh/id_ed25519.pub /shared/authorized_keys; dpkg --install /dist/1.1.0/*.deb")
	for n := 1; n <= 3; n++ {
		p.nodes = append(p.nodes, p.bootNode(fmt.Sprint("node", n), fmt.Sprint("10.0.0.", n), "1.1.0"))
		p.services = append(p.services, p.bootService(n, "1.1.0"))
	}
	p.billing = p.boot("billing", "10.0.1.11")
	p.billing.run("dpkg --install /dist/1.1.0/*.deb")
	p.haproxy = p.boot("haproxy", "10.0.2.1", "--network-alias shop.example.com")
	p.haproxy.run("systemctl start haproxy")
	p.prometheus = p.boot("prometheus", "10.0.2.2")
	p.prometheus.run("systemctl start prometheus prometheus-alertmanager; systemd-run python3 /shared/slack.py")

	p.page = readPage(t, p.laptop.asOperator("--tty"))
	p.traffic = &traffic{t: t, laptop: p.operator, billing: true, receipts: map[request]string{}}
	return p
}

// boot starts a machine on which the operator's user can log in and use sudo.
func (p *production) boot(name, ip string, options ...string) machine {
	m := p.site.boot(name, append(options, fmt.Sprintf("--ip %s --volume %q:/shared", ip, p.shared))...)
	m.run(`useradd --create-home --shell /bin/bash deploy
		echo 'deploy ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/deploy
		install -d -o deploy -m 700 ~deploy/.ssh
		cp /shared/authorized_keys ~deploy/.ssh`)
	return m
}

func (p *production) bootService(n int, version string) machine {
	m := p.boot(fmt.Sprint("service", n), fmt.Sprint("10.0.1.", n))
	m.run("dpkg --install /dist/%s/*.deb; systemd-run python3 /shared/shop.py", version)
	return m
}

// nodeUser is the ID of the user onced on all nodes.
const nodeUser = 1901

func (p *production) bootNode(name, ip, version string) machine {
	m := p.boot(name, ip, "--network-alias onced.internal")
	if name == "node2" { // Its user comes from a directory service, like one in LDAP.
		m.run(`sed -i -E 's/^(passwd|group):.*/& extrausers/' /etc/nsswitch.conf
			echo onced:x:%d:%[1]d::/nonexistent:/usr/sbin/nologin >/var/lib/extrausers/passwd
			echo onced:x:%[1]d: >/var/lib/extrausers/group`, nodeUser)
	} else {
		m.run("groupadd --gid %d onced; useradd --uid %[1]d --gid onced onced", nodeUser)
	}
	m.run("dpkg --install /dist/%s/*.deb; mount --bind /shared/backups /var/backups/onced", version)
	return m
}

// asOperator returns a shell of the operator's user. The option of docker exec connects its input or gives it a terminal.
func (m machine) asOperator(option string) shell {
	const command = "docker exec --user deploy --workdir /home/deploy --env BASH_ENV=/home/deploy/.variables"
	return shell{m.t, m.name, append(strings.Fields(command), option, m.container)}
}

// setUpNodes follows the section of that name, with replacements in each block.
func (p *production) setUpNodes(replacements ...string) {
	for _, name := range []string{"init", "fetch", "key", "nodes"} {
		p.step(name, replacements...)
	}
	p.operator.await("%s", p.block("status", replacements...))
	if status := p.step("status", replacements...); !strings.HasPrefix(status, "healthy") {
		p.t.Fatal("the status does not begin with healthy")
	}
}

// awaitHealthy waits until the cluster in the operator's variables is healthy, and has three voters.
func (p *production) awaitHealthy() {
	p.t.Helper()
	p.operator.await(`onced status | tee /dev/stderr >status; grep -q ^healthy status; test "$(grep -cE ' (leader|follower) +yes ' status)" = 3`)
}

// connectService follows the page from the routes to a protected request.
func (p *production) connectService() {
	p.enter("cat >routes.yaml <<'END'\n" + p.block("routes") + "\nEND")
	p.step("connect")

	p.operator.run(`openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout site.key -out site.crt \
		-subj /CN=shop.example.com -addext subjectAltName=DNS:shop.example.com
		echo cacert=site.crt >.curlrc`)
	p.enter("cat site.crt site.key >payments.pem")
	p.step("certificate")
	p.step("haproxy")
	for _, wantReplay := range []bool{false, true} {
		response := strings.ToLower(p.step("request", "LOGIN", "customer-7"))
		if !strings.Contains(response, " 201") || strings.Contains(response, "idempotency-replayed: true") != wantReplay {
			p.t.Fatalf("want the status 201, and a replay: %t", wantReplay)
		}
	}
	p.operator.expect("1", "wc -l </shared/ledger")
}

// connectLibrary starts billing. systemd holds its socket, so that a restart refuses no request.
func (p *production) connectLibrary() {
	p.step("library")
	p.billing.write("/etc/systemd/system/billing.socket", "[Socket]\nListenStream=3000")
	p.billing.write("/etc/systemd/system/billing.service", "[Service]\nExecStart=/shared/billing\nEnvironmentFile=/etc/onced/service.env")
	p.enter("ssh -t 10.0.1.11 sudo systemctl start billing.socket")
}

func (p *production) loadAlerts() {
	p.enter("cat >onced-setup/prometheus/alertmanager.yml <<'END'\n" + p.block("receiver", "WEBHOOK_URL", "http://127.0.0.1:3001") + "\nEND")
	p.step("prometheus")
	p.step("alarm")
	p.prometheus.await("grep OncedNodeDown /var/tmp/slack | grep '10.0.0.3:8480 does not respond'")
	p.step("all clear")
	p.awaitHealthy()
}

// checkPrometheus checks that Prometheus reaches all nodes and gateways, and has loaded all alerts.
func (p *production) checkPrometheus() {
	var targets []string
	for _, m := range p.nodes {
		targets = append(targets, m.ip+":8480 up")
	}
	for _, m := range p.services {
		targets = append(targets, m.ip+":8482 up")
	}
	const api = "curl --silent --fail http://127.0.0.1:9090/api/v1"
	p.prometheus.await(`%s/targets | jq -r '.data.activeTargets[] | .labels.instance + " " + .health + .lastError' | sort | diff - <(echo '%s')`,
		api, strings.Join(targets, "\n"))
	p.prometheus.expect(host(p.t, root(p.t)).run("grep -c -- '- alert:' deploy/alerts.yaml"),
		`%s/rules | jq '[.data.groups[].rules[] | select(.type == "alerting" and .health != "err")] | length'`, api)
}

// checkSecrets checks that no machine has a secret that it does not need, and that only the right user can read the others.
func (p *production) checkSecrets() {
	others := []machine{p.haproxy, p.prometheus, p.billing}
	p.checkAbsent("n1/encryption-keys", slices.Concat(p.services, others))
	p.checkAbsent("ca.key", slices.Concat(p.nodes, p.services, others))
	p.checkAbsent("operator-token", slices.Concat(p.nodes, p.services, others))
	p.checkAbsent("n1/secret", slices.Concat(p.services, others))
	p.checkAbsent("payments/gateway-secret", slices.Concat(p.nodes, others))
	p.checkAbsent("payments/gateway-token", slices.Concat(p.nodes, others))

	const modes = "stat --format '%%U:%%G %%a' %s | sort -u"
	for _, m := range p.nodes {
		m.expect("root:onced 640", modes, "/etc/onced/{onced.yaml,secret,tokens,tls.key}")
		m.expect("onced:onced 700", modes, "/var/lib/onced")
		m.expect("", "ls ~deploy") // No copy of a folder remains.
		m.expect("", "find /var/lib/onced /var/backups/onced ! -user onced")
	}
	for _, m := range p.services {
		m.expect("root:onced-gateway 640", modes, "/etc/onced/{gateway.yaml,gateway-secret,gateway-token,service.env}")
		m.expect("root:onced-gateway 644", modes, "/etc/onced/ca.crt")
	}
	p.nodes[0].expect("onced:onced 600", modes, "/var/backups/onced/*.backup")
	p.operator.expect("deploy:deploy 700", modes, "onced-setup")
	p.haproxy.expect("root:root 600", modes, "/etc/haproxy/payments.pem")
	p.prometheus.expect("prometheus:root 600", modes, "/etc/prometheus/onced-token")
}

// checkAbsent checks that the machines lack the content of a file in the setup folder.
func (p *production) checkAbsent(file string, machines []machine) {
	// Of a PEM file, this is the second line, because the first is similar in all keys.
	secret := p.operator.run("grep -v -e ----- onced-setup/%s | head -n 2 | tail -n 1", file)
	const search = "grep -rlsF -e %q /etc /home /root /tmp /var/{backups,lib/onced*,log,tmp} || true"
	p.laptop.expect("...onced-setup/"+file+"...", search, secret)
	for _, m := range machines {
		m.expect("", search, secret)
	}
}

// addSecondCluster follows the page again, as docs/cluster.md describes it, and checks that the clusters are separate.
func (p *production) addSecondCluster() {
	p.setUpNodes("onced init", "onced init --instance 2", "onced-setup", "onced-2-setup", "10.0.0.3", p.nodes[2].ip,
		"/var/backups/onced", "/srv/backups", "deploy nodes", "deploy nodes --setup onced-2-setup")
	p.step("connect", "10.0.1.1", "10.0.1.4")
	p.operator.await("onced status | grep 'newest backup.*ago'")

	const readable = "cd /; sudo -u %s find %s -maxdepth 0 -readable"
	for _, m := range p.nodes {
		m.expect("onced\nonced-2", "stat --format %%U /proc/%s /proc/%s", m.pid("onced"), m.pid("onced@2"))
		m.expect("", readable, "onced-2", "/etc/onced/* /var/lib/onced /var/backups/onced/*")
		m.expect("", readable, "onced", "/etc/onced-2/* /var/{lib,backups}/onced-2")
	}
	for _, m := range p.services {
		m.await("curl --fail http://127.0.0.1:8492/readyz")
		m.expect("/etc/onced/ca.crt", readable, "onced-gateway-2", "/etc/onced/* /var/lib/onced-gateway")
	}
	for _, pair := range [][2]string{{"onced-setup", "onced-2-setup"}, {"onced-2-setup", "onced-setup"}} {
		const call = `source %s/env; curl --silent --output /dev/null --write-out '%%{http_code}' --cacert "$ONCED_CA" \
			--header "Authorization: Bearer $(cat %s/%s)" "${ONCED_NODES%%%%,*}/v1/cluster"`
		for _, token := range []string{"operator-token", "payments/gateway-token"} {
			p.operator.expect("200", call, pair[0], pair[0], token)
			p.operator.expect("401", call, pair[0], pair[1], token)
		}
	}
	p.inline("source onced-setup/env")
	p.awaitHealthy()
}

//go:build e2e && long

package install

import (
	"fmt"
	"strings"
)

// checkInstances runs a second node and a second gateway beside the first ones, from installation to removal.
func (s *site) checkInstances() {
	m := s.boot("instances")
	install := s.documented("Debian and Ubuntu")
	m.expect("...onced init...onced install...docs/production.md...", "%s", forOldRelease(install))
	m.run(`useradd --system onced-2; useradd --system onced-gateway-2
		install -d /etc/onced-2; install -d -m 700 -o onced-2 /var/backups/onced-2`)
	m.startNodeAndGateway("", 0)
	m.startNodeAndGateway("-2", 10)

	const directories = "/var/lib/onced{,-2} /var/lib/onced-gateway{,-2} /var/backups/onced{,-2}"
	for unit, want := range map[string]string{
		"onced":           "/var/lib/onced\n/var/backups/onced",
		"onced@2":         "/var/lib/onced-2\n/var/backups/onced-2",
		"onced-gateway":   "/var/lib/onced-gateway",
		"onced-gateway@2": "/var/lib/onced-gateway-2",
	} {
		m.expect(want, `cd /; sudo -u "$(stat -c %%U /proc/%s)" find %s -maxdepth 0 -readable`, m.pid(unit), directories)
	}

	const units = "onced{,@2} onced-gateway{,@2}"
	pids := m.pid(units)
	m.expect("...restart onced\n...restart onced@2\n...restart onced-gateway\n...restart onced-gateway@2", "%s", install)
	if m.pid(units) != pids {
		m.t.Fatal("the package restarted a service")
	}

	m.removePackage(s.documented("Remove the package"))
	for _, pid := range strings.Fields(pids) {
		m.run("test ! -e /proc/%s", pid)
	}
	m.run("ls /etc/onced-2/onced.yaml /var/lib/onced-2/* /var/backups/onced-2/*.backup")
	s.t.Log("a second node and a second gateway were started, upgraded, and removed")
}

// startNodeAndGateway starts the services whose directories have the suffix, and adds the offset to their ports.
func (m machine) startNodeAndGateway(suffix string, offset int) {
	m.write("/etc/onced"+suffix+"/onced.yaml", fmt.Sprintf(`
data_dir: /var/lib/onced%[1]s
backup_dir: /var/backups/onced%[1]s
http_addr: 127.0.0.1:%d
cluster_addr: 127.0.0.1:%d`, suffix, 8480+offset, 8481+offset))
	m.write("/etc/onced"+suffix+"/gateway.yaml", fmt.Sprintf(`
nodes: http://127.0.0.1:%d
http_addr: 127.0.0.1:%d
gateway_secret_file: /etc/onced%s/gateway-secret
gateway:
  addr: 127.0.0.1:%d
  upstream: http://127.0.0.1:3000
  account: header:X-Account
  routes:
    - match: POST /charge`, 8480+offset, 8482+offset, suffix, 8080+offset))
	m.run("cd /etc/onced%[1]s; onced secret gateway-secret; chown onced-gateway%[1]s gateway-secret", suffix)
	m.run("systemctl enable --now onced{,-gateway}%s", strings.Replace(suffix, "-", "@", 1))
	m.await("onced status --ready --nodes http://127.0.0.1:%d", 8482+offset)
	m.await("ls /var/backups/onced%s/*.backup", suffix)
}

//go:build e2e && long

package install

import (
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// TestInstall runs the commands of docs/install.md that use the files of a release, and takes a cluster from its
// installation to its removal.
//
// The cluster is upgraded from release 1.1.0 to 1.3.0, which are both built from the working tree. To start with a
// real older release, set ONCED_OLD_BINARY to the absolute path of its static binary.
func TestInstall(t *testing.T) {
	requireDocker(t)
	testenv.Programs(t, "npm", "python3")
	s := newSite(t)
	s.payWithImage(s.installClients())
	m := s.boot("single")
	m.run("%s", s.documented("Check the files"))
	s.installRPM(m)
	s.checkInstances()
	m.expect("onced v1.3.0\n...", "%s", s.documented("Binary"))

	c := s.installCluster()
	load := startLoad(t, c.gateways)
	load.awaitCharges("installed")
	c.upgrade(load)
	c.checkService(c.nodes[0])
	load.awaitCharges("n1 crashed and was restarted")
	c.replace(c.nodes[2], load)
	load.stop()
	c.checkCharges(load)

	// The tests in e2e/packaging and TestPayouts in e2e/frameworks run these commands.
	elsewhere := []string{
		"Build from a clone", "Install with Go", "Node.js from Git", "Python from Git", "Java", "Java from a clone",
		"Verify the signature", "Node.js on a build server", "Python on a build server", "Java on a build server",
		"Go on a build server",
	}
	for heading := range s.commands {
		if !s.used[heading] && !slices.Contains(elsewhere, heading) {
			t.Errorf("the commands under %q in docs/install.md were not run", heading)
		}
	}
}

// installRPM installs, upgrades, and removes the rpm, whose hooks get other arguments than those of the deb.
func (s *site) installRPM(m machine) {
	// On Debian, rpm does not know the installed packages.
	install := strings.Replace(s.documented("Fedora and Red Hat"), "rpm ", "rpm --nodeps ", 1)
	m.run("%s", forOldRelease(install))
	m.write("/etc/onced/onced.yaml", "data_dir: /var/lib/onced\nbackup_dir: /var/backups/onced")
	m.run("systemctl enable --now onced")
	m.await("onced status --ready")
	m.await("ls /var/backups/onced/*.backup") // the unit allows scheduled backups
	m.upgradePackage("onced", install)
	m.removePackage("rpm --erase onced")
	m.run("ls /var/backups/onced/*.backup")
	s.t.Log("rpm installed, upgraded, and removed the package")
}

// upgradePackage installs release 1.3.0, and checks that the service is not affected.
func (m machine) upgradePackage(service, install string) {
	before := m.pid(service)
	m.expect("...still runs the previous version...", "%s", install)
	m.expect("enabled\nonced v1.3.0\n...", "systemctl is-enabled %s; onced version", service)
	if m.pid(service) != before {
		m.t.Fatalf("%s: the package restarted %s", m.name, service)
	}
}

// removePackage removes the package from a running node, and checks that the node stops and keeps its files.
func (m machine) removePackage(remove string) {
	const list = "ls /etc/onced /var/lib/onced; id onced"
	pid, before := m.pid("onced"), m.run(list)
	m.run("%s", remove)
	m.expect(before, list)
	m.expect("", "test ! -e /proc/%s; find /usr/bin /etc/systemd -name 'onced*'", pid)
}

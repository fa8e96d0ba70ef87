package install

import (
	"slices"
	"strings"
	"testing"
)

// TestInstall runs the commands of docs/install.md that use the files of a release, and takes a cluster from its
// installation to its removal.
//
// The cluster is upgraded from release 1.0.0 to 1.1.0, which are both built from the working tree. To start with a
// real older release, set ONCED_OLD_BINARY to the absolute path of its static binary.
func TestInstall(t *testing.T) {
	requireOptIn(t)
	s := newSite(t)
	s.installClients()
	s.runImage()
	m := s.boot("single")
	m.run("%s", s.documented("Check the files"))
	s.installRPM(m)
	m.expect("onced v1.0.0\n...", "%s", s.documented("Binary"))

	c := s.installCluster()
	load := startLoad(t, c.gateways)
	load.awaitCharges("installed")
	c.upgrade(load)
	c.checkService(c.nodes[0])
	load.awaitCharges("n1 crashed and was restarted")
	c.replace(c.nodes[2], load)
	load.stop()
	c.checkCharges(load)
	c.restore(load)
	c.checkCharges(load)

	// The tests in e2e/packaging and TestPayouts in e2e/frameworks run these commands.
	elsewhere := []string{"Build from a clone", "Install with Go", "Node.js from Git", "Python from Git", "Java", "Java from a clone", "Go", "Go from a clone"}
	for heading := range s.commands {
		if !s.used[heading] && !slices.Contains(elsewhere, heading) {
			t.Errorf("the commands under %q in docs/install.md were not run", heading)
		}
	}
}

func (s *site) installClients() {
	h := host(s.t, s.t.TempDir())
	h.run("cp %q/1.0.0/onced-* .; echo {} >package.json; /usr/bin/python3 -m venv venv", s.dist)
	h.run("export npm_config_offline=true\n%s", s.documented("Node.js"))
	h.expect("...onced@1.0.0", `node -e 'require("onced"); import("onced/fetch-once")'; npm ls`)
	h.run("export PIP_NO_INDEX=1; . venv/bin/activate\n%s", s.documented("Python"))
	h.expect("...Version: 1.0.0\n...", "venv/bin/python -c 'from onced import send_once'; venv/bin/pip show onced")
	s.t.Log("npm and pip installed the clients")
}

func (s *site) runImage() {
	// The tag must be free, because the test removes it.
	image, container := "onced:1.0.0-"+arch, uniqueName("node")
	s.host.expect("", "docker images --quiet %s", image)
	defer s.host.run("docker rm --force --volumes %s; docker rmi --force %s", container, image)
	s.host.expect("...onced v1.0.0\n...", "%s", s.documented("Container image"))
	s.host.run("docker run --detach --network none --read-only --volume /var/lib/onced --name %s %s", container, image)
	s.host.await("docker inspect --format '{{.State.Health.Status}}' %s | grep -x healthy", container)
	s.t.Log("the image runs a healthy node")
}

// installRPM installs, upgrades, and removes the rpm, whose hooks get other arguments than those of the deb.
func (s *site) installRPM(m machine) {
	// On Debian, rpm does not know the installed packages.
	install := strings.Replace(s.documented("Fedora and Red Hat"), "rpm ", "rpm --nodeps ", 1)
	m.run("%s", install)
	m.write("/etc/onced/onced.yaml", "data_dir: /var/lib/onced\nbackup_dir: /var/backups/onced")
	m.run("systemctl enable --now onced")
	m.await("onced status --ready")
	m.await("ls /var/backups/onced/*.backup") // the unit allows scheduled backups
	m.upgradePackage("onced", install)
	m.removePackage("rpm --erase onced")
	m.run("ls /var/backups/onced/*.backup")
	s.t.Log("rpm installed, upgraded, and removed the package")
}

// upgradePackage repeats an installation with release 1.1.0, and checks that the service is not affected.
func (m machine) upgradePackage(service, install string) {
	before := m.pid(service)
	m.expect("...still runs the previous version...", "cd /dist/1.1.0\n%s", strings.ReplaceAll(install, "1.0.0", "1.1.0"))
	m.expect("enabled\nonced v1.1.0\n...", "systemctl is-enabled %s; onced version", service)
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

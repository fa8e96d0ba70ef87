//go:build e2e && long

package install

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// site is a private network for Debian machines, which have the files of two releases in /dist.
type site struct {
	t                *testing.T
	host             shell // runs in the directory of release 1.3.0
	repository, dist string
	image, network   string
	commands         map[string]string // of docs/install.md, by heading
	used             map[string]bool   // the headings whose commands have run
}

// newSite builds the releases and the image. The options are those of docker network create.
func newSite(t *testing.T, options ...string) *site {
	repository := commitCopy(t)
	buildRelease(t, repository, "1.1.0") // A node that calls itself 1.2.0 would be reported as too old.
	s := &site{
		t: t, host: host(t, buildRelease(t, repository, "1.3.0")), repository: repository, dist: repository + "/dist",
		image: os.Getenv("ONCED_INSTALL_IMAGE"), network: uniqueName("network"), commands: map[string]string{}, used: map[string]bool{},
	}
	block := regexp.MustCompile("(?s)```sh\n(.*?)```")
	for section := range strings.SplitSeq(host(t, repository).run("cat docs/install.md"), "\n##") {
		heading, text, _ := strings.Cut(strings.TrimLeft(section, "# "), "\n")
		for _, m := range block.FindAllStringSubmatch(text, -1) {
			s.commands[heading] += strings.ReplaceAll(m[1], "amd64", arch)
		}
	}

	if s.image == "" {
		s.installDebian()
	}
	s.host.run("docker network create --internal %s %s", strings.Join(options, " "), s.network)
	t.Cleanup(func() { s.host.try("docker network rm " + s.network) })
	return s
}

// installDebian builds the image of the machines.
func (s *site) installDebian() {
	const packages = "systemd,dbus,sudo,jq,rpm,curl,openssl,openssh-server,haproxy,prometheus,prometheus-alertmanager,python3-redis,libnss-extrausers"
	testenv.Programs(s.t, "debootstrap")
	if os.Geteuid() != 0 {
		s.t.Skip("needs root, to create a Debian system in a temporary directory")
	}
	s.t.Log("installing Debian")
	s.image = uniqueName("debian")
	s.t.Cleanup(func() { s.host.try("docker rmi " + s.image) })
	host(s.t, s.t.TempDir()).run(`. /etc/os-release
		mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' "Codename: $VERSION_CODENAME" | sed -n 1p)
		unshare --mount debootstrap --variant=minbase --include=%s "$VERSION_CODENAME" debian "${mirror:?run apt-get update}"
		rm debian/etc/systemd/system/multi-user.target.wants/{haproxy,prometheus,prometheus-alertmanager}.service
		tar -c -C debian --exclude '*.deb' . | docker import - %s`, packages, s.image)
}

// documented returns the commands under a heading of docs/install.md.
func (s *site) documented(heading string) string {
	s.t.Helper()
	if s.commands[heading] == "" {
		s.t.Fatalf("docs/install.md has no commands under %q", heading)
	}
	s.used[heading] = true
	return s.commands[heading]
}

// forOldRelease returns commands that install release 1.1.0 on a machine instead of 1.3.0.
func forOldRelease(commands string) string {
	return "cd /dist/1.1.0\n" + strings.ReplaceAll(commands, "1.3.0", "1.1.0")
}

func (s *site) address(container string) string {
	return s.host.run("docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' %s", container)
}

// machine is a container that runs systemd.
type machine struct {
	shell
	container, ip string
}

// boot starts a machine whose home directory contains the files of release 1.3.0. The options are those of docker run.
func (s *site) boot(name string, options ...string) machine {
	m := machine{container: uniqueName(name)}
	m.shell = shell{s.t, name, []string{"docker", "exec", "--workdir", "/root", "--env", "BASH_ENV=/root/env", m.container}}
	s.t.Cleanup(func() {
		if s.t.Failed() {
			journal, _ := m.try("journalctl --lines 30 --unit 'onced*'")
			s.t.Logf("journal of %s:\n%s", name, journal)
		}
		s.host.run("docker rm --force %s", m.container)
	})
	// systemd needs to mount file systems and to manage the container's own control group. In a privileged container,
	// it would also change the host's devices and kernel settings.
	s.host.run(`docker run --detach --name %s --hostname %s --network-alias %[2]s --network %s --volume %q:/dist:ro \
		--cap-add SYS_ADMIN --security-opt apparmor=unconfined --cgroupns private --tmpfs /run --env container=docker %s %s \
		sh -c 'umount -R /sys/fs/cgroup && mount -t cgroup2 none /sys/fs/cgroup && exec /lib/systemd/systemd'`,
		m.container, name, s.network, s.dist, strings.Join(options, " "), s.image)
	m.ip = s.address(m.container)
	m.await("systemctl is-active multi-user.target")
	m.run("ln -s /dist/1.3.0/* .; ! command -v go onced")
	return m
}

func (m machine) write(path, content string) { m.run("cat >%s <<'END'\n%s\nEND", path, content) }

func (m machine) pid(service string) string {
	return m.run("systemctl show --value --property MainPID %s", service)
}

// copyTo copies files to the same paths on another machine.
func (m machine) copyTo(other machine, paths string) {
	host(m.t, "/").run("docker exec %s tar -c %s | docker exec -i %s tar -x --no-same-owner", m.container, paths, other.container)
}

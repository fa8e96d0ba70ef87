//go:build e2e && slow

package install

import (
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// TestRelease builds a prerelease twice, and reads its files with tools that did not write them.
func TestRelease(t *testing.T) {
	requireDocker(t)
	testenv.Programs(t, "javac", "jq", "mvn", "rpm", "skopeo", "systemd-analyze")
	requireModule(t, "wheel", "python3-wheel")
	const version = "1.2.3-rc.1"
	repository := commitCopy(t)
	dist := buildRelease(t, repository, version)
	commit := host(t, repository).run("git rev-parse HEAD")

	t.Run("reproducible", func(t *testing.T) {
		host(t, t.TempDir()).run(`umask 077
			git clone %q 'another directory' && cd 'another directory'
			echo ignored.go >>.git/info/exclude && echo 'not Go' >cmd/onced/ignored.go
			TZ=Asia/Tokyo GOMAXPROCS=1 scripts/release --platforms linux/%s v%s
			diff -r dist/* %q`, repository, arch, version, dist)
	})
	t.Run("refusals", func(t *testing.T) {
		h := host(t, repository)
		h.expect("...already exists...", "! scripts/release %s 2>&1", version)
		h.expect("...unknown platform...", "! scripts/release --platforms plan9/386 2.0.0 2>&1")
		h.expect("...commit or stash...README.md", "echo >>README.md; ! scripts/release 2.0.0 2>&1")
		h.expect(version, "ls -A dist")
	})
	for _, c := range []struct{ name, script, want string }{
		{"checksums", "diff <(sha256sum --check SHA256SUMS | cut -d: -f1 | sort) <(ls | grep -v SHA256SUMS)", ""},
		{"links in the notes", "cat RELEASE_NOTES.md", "...](https://github.com/onced/onced/blob/" + commit + ".../docs/upgrade.md#..."},
		{"notes", "cat RELEASE_NOTES.md", "# onced " + version + "\n...\n- ..." + commit + "..."},
		{"binary", "tar -xf *.tar.gz; ./onced version; ! ldd onced 2>&1", "onced v" + version + "\ncommit " + commit + "...not a dynamic executable"},
		{"licenses", "tar -xOf *.tar.gz LICENSE", "Apache License...hashicorp/raft@...Mozilla Public License..."},
		{"deb", "dpkg-deb --field *.deb Version Architecture", "Version: 1.2.3~rc.1\nArchitecture: " + arch},
		{"rpm", "rpm --checksig *.rpm; rpm -qp --qf '%{VERSION} %{BUILDHOST}' *.rpm", "...digests OK\n1.2.3~rc.1 localhost"},
		{"image", "skopeo copy -q --all oci-archive:$(ls *.tar) oci:copy; skopeo inspect --format '{{.Os}}/{{.Architecture}}' oci:copy", "linux/" + arch},
		{"wheel", "/usr/bin/python3 -m wheel unpack *.whl", "...onced-1.2.3rc1...OK"}, // verifies the hashes in RECORD
		{"jar", `jar --extract --file *.jar; grep -m1 '<version>' *.pom
			grep -om1 'Apache License' META-INF/LICENSE; javap -v -cp *.jar io.github.onced.Onced | grep major`,
			"<version>" + version + "</version>\nApache License\n...major version: 69"}, // Java 25
		{"sbom", `tar -xf *.tar.gz
			diff <(jq -r '.components[1:][] | .name + " " + .version' *.cdx.json) <(go version -m onced | awk '$1 == "dep" {print $2, $3}')
			jq -r '.metadata.component.hashes[0].content + "  onced"' *.cdx.json | sha256sum --check`, "onced: OK"},
	} {
		t.Run(c.name, func(t *testing.T) { host(t, t.TempDir()).expect(c.want, "cp %q/* .\n%s", dist, c.script) })
	}
	t.Run("templates", func(t *testing.T) {
		dir := t.TempDir()
		host(t, dir).run("dpkg-deb --extract %q/*.deb .", dist)
		verifyUnits(t, dir+"/usr/lib/systemd/system", "onced@.service", "onced-gateway@.service")
		host(t, dist).expect(".../onced-gateway@.service\n.../onced@.service...", "rpm -qpl *.rpm")
	})
	t.Run("image is like the Dockerfile", func(t *testing.T) {
		h, released, built := host(t, repository), "onced:"+version+"-"+arch, uniqueName("image")
		t.Cleanup(func() { h.run("docker rmi --force %s %s", released, built) })
		h.run("docker load --input dist/*/*.tar; touch dist/onced; docker build -f deploy/Dockerfile --target prebuilt -t %s .", built)
		const settings = "docker inspect %s | jq '.[0].Config | {User, WorkingDir, Entrypoint, Cmd, ExposedPorts, Healthcheck}'"
		h.expect(h.run(settings, built), settings, released)
	})
}

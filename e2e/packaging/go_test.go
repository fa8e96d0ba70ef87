//go:build e2e

package packaging

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced/internal/admin"
)

const module = "github.com/onced/onced"

// moduleCache returns the user's module cache, after it has downloaded the dependencies to it.
var moduleCache = shared(func() (string, error) {
	return shell{dir: root}.try("go mod download && go env GOMODCACHE")
})

// goProject returns an empty project in which Go reads modules from the proxy in a directory.
func goProject(t *testing.T, proxy string) shell {
	// The go.sum of the repository has verified the dependencies.
	return newProject(t).with("GOPROXY=file://"+proxy, "GOSUMDB=off", "GONOPROXY=", "GOPRIVATE=none", "GOFLAGS=-modcacherw", "GOBIN="+t.TempDir())
}

// gitProject returns a project with an empty module cache, and the commands that make Go read the test's repository.
func gitProject(t *testing.T) (s shell, setup string) {
	s = goProject(t, filepath.Join(moduleCache(t), "cache/download")).with("GOMODCACHE=" + t.TempDir())
	return s, documentedForClone(t, "Go from a clone", "file:///path/to/onced") + "\n"
}

func TestGoGetFromGit(t *testing.T) {
	begin(t)
	s, setup := gitProject(t)
	useGoClient(t, s, setup)

	// docs/install.md states how many modules the client needs.
	got := strings.Fields(s.run(t, `cd "$GOMODCACHE/cache/download"
		for zip in */*/@v/*.zip */*/*/@v/*.zip */*/*/*/@v/*.zip; do [ ! -f "$zip" ] || echo "${zip%/@v/*}"; done | LC_ALL=C sort`))
	want := []string{
		"github.com/andybalholm/brotli", "github.com/klauspost/compress", module,
		"golang.org/x/net", "golang.org/x/text",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("downloaded modules (-want +got):\n%s", diff)
	}

	s.run(t, setup+documented(t, "Go on a build server"))
	server := s.moveToServer(t, "go.mod", "go.sum", "main.go", "vendor")
	server.with("GOPROXY=off", "GOMODCACHE="+t.TempDir()).run(t, "go build -o shop .")
	server.chargeTwice(t, binary(t), "./shop")
}

// TestGoFromProxy installs the client and the command from the zip file that Go makes of the repository.
//
// It uses the user's module cache, because Go compiles a dependency again if it is in another directory. The version
// names a commit that exists only in this run, and the test removes it from the cache.
func TestGoFromProxy(t *testing.T) {
	begin(t)
	source, setup := gitProject(t)
	var download struct{ Version, Dir string }
	must(t, json.Unmarshal([]byte(source.run(t, setup+"go mod download -json "+module+"@latest")), &download))
	wantCopy(t, filepath.Join(download.Dir, "LICENSE"), "LICENSE")
	wantCopy(t, filepath.Join(download.Dir, "README.md"), "README.md")

	s := goProject(t, source.run(t, `echo "$GOMODCACHE/cache/download"`))
	t.Cleanup(func() {
		shell{dir: moduleCache(t)}.run(t, `rm -rf "$1@$2" "cache/download/$1/@v/$2".*
			list=cache/download/$1/@v/list
			if [ -f "$list" ]; then others=$(grep -vxF "$2" "$list") && echo "$others" >"$list" || rm -f "$list"; fi`, module, download.Version)
	})
	installCommand(t, s, "")
	useGoClient(t, s, "")
}

// useGoClient adds the client to a new module, and runs a protected operation.
func useGoClient(t *testing.T, s shell, setup string) {
	t.Helper()
	s.run(t, setup+"go mod init example.com/shop\n"+documented(t, "Go"))
	s.write(t, "main.go", read(t, "testdata/main.go"))
	s.run(t, "go build -o shop .")
	s.chargeTwice(t, binary(t), "./shop")
}

// installCommand installs onced, and uses it as a node and as a client.
func installCommand(t *testing.T, s shell, setup string) {
	t.Helper()
	s.run(t, setup+documented(t, "Install with Go"))
	installed := s.run(t, `echo "$GOBIN/onced"`)
	s.with(startNode(t, installed, "client")...).run(t, `"$1" status --ready`, installed)
	wantVersion(t, s.run(t, `"$1" version`, installed))
}

// wantVersion checks that the output of onced version names the release and the commit of a repository without tags.
func wantVersion(t *testing.T, output string) {
	t.Helper()
	want := "onced " + admin.Version + "\ncommit " + shell{dir: repository(t)}.run(t, "git rev-parse HEAD")[:12]
	if !strings.HasPrefix(output, want) {
		t.Errorf("onced version printed %q, want it to begin with %q", output, want)
	}
}

//go:build e2e

package packaging

import (
	"encoding/json"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced/lab/testenv"
)

// TestManifestsAgree checks that an installation from Git gets the same package as one from clients/node.
func TestManifestsAgree(t *testing.T) {
	testenv.Processes(t)
	var got, want map[string]any
	must(t, json.Unmarshal([]byte(strings.ReplaceAll(read(t, root, "package.json"), "clients/node/", "")), &got))
	must(t, json.Unmarshal([]byte(read(t, root, "clients/node/package.json")), &want))
	delete(want, "scripts")
	want["private"] = true
	want["files"] = append(want["files"].([]any), "README.md")
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("package.json differs from clients/node/package.json (-want +got):\n%s", diff)
	}
	if _, ok := got["type"]; ok {
		t.Error("package.json has a type, which applies to all .js files of the repository")
	}
}

func TestNode(t *testing.T) {
	begin(t)
	require(t, "nodejs", "node", "--version")
	require(t, "npm", "npm", "--version")
	for _, c := range []struct {
		name    string
		dir     string // of the client in the package
		install func(*testing.T, shell)
	}{
		{"release", ".", func(t *testing.T, s shell) {
			s.addRelease(t)
			s.run(t, documented(t, "Node.js"))
		}},
		{"npm pack", ".", func(t *testing.T, s shell) {
			s.run(t, `npm pack "$1/clients/node" && npm install ./onced-*.tgz`, repository(t))
		}},
		{"Git", "clients/node", func(t *testing.T, s shell) {
			s.run(t, documentedForClone(t, "Node.js from Git", "file:///path/to/onced"))
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newProject(t).with("npm_config_cache="+t.TempDir(), "npm_config_offline=true", "npm_config_audit=false", "npm_config_update_notifier=false")
			s.write(t, "package.json", "{}")
			c.install(t, s)
			installed := filepath.Join(s.dir, "node_modules/onced")
			checkNodeFiles(t, installed, c.dir)

			s.write(t, "load.cjs", read(t, "testdata/load.cjs"))
			if got, want := s.run(t, "node load.cjs"), "Apache-2.0"; got != want {
				t.Errorf("the license is %q, want %q", got, want)
			}
			s.runExample(t, read(t, installed, c.dir, "README.md"), "js", "node", "charge.mjs")
		})
	}
}

// checkNodeFiles checks that a package contains the client in dir, and nothing else.
func checkNodeFiles(t *testing.T, installed, dir string) {
	t.Helper()
	want := []string{"LICENSE", "README.md", "package.json"}
	wantCopy(t, filepath.Join(installed, "LICENSE"), "LICENSE")
	for _, name := range []string{"README.md", "onced.cjs", "onced.d.cts", "bundled.mjs", "fetch-once.mjs", "fetch-once.d.mts"} {
		want = append(want, path.Join(dir, name))
		wantCopy(t, filepath.Join(installed, dir, name), "clients/node/"+name)
	}
	slices.Sort(want)
	got := strings.Fields(shell{dir: installed}.run(t, "find . -type f | cut -c 3-"))
	slices.Sort(got)
	if diff := cmp.Diff(slices.Compact(want), got); diff != "" {
		t.Errorf("files of the package (-want +got):\n%s", diff)
	}
	// Node.js ignores the paths of the types, so loading the modules does not check them.
	for _, m := range regexp.MustCompile(`"\./([^"]+\.\w+)"`).FindAllStringSubmatch(read(t, installed, "package.json"), -1) {
		if !slices.Contains(got, m[1]) {
			t.Errorf("package.json refers to %s, which is not in the package", m[1])
		}
	}
}

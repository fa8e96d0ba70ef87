//go:build e2e

package manual

import (
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

// filesWith returns the content of every file in the repository whose name ends with suffix, by its path.
func filesWith(t *testing.T, suffix string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := filepath.WalkDir(rig.Root, func(path string, entry fs.DirEntry, err error) error {
		switch name := entry.Name(); {
		case err != nil:
			return err
		case entry.IsDir() && (name == "node_modules" || strings.HasPrefix(name, ".") && path != rig.Root):
			return filepath.SkipDir
		case !entry.IsDir() && strings.HasSuffix(name, suffix):
			files[path] = rig.ReadFile(t, path)
		}
		return nil
	})
	if err != nil || len(files) == 0 {
		t.Fatalf("found %d files that end with %s, error %v", len(files), suffix, err)
	}
	return files
}

// pagesWith returns the text above mark in all Markdown files that contain it, in the order of their paths.
func pagesWith(t *testing.T, mark string) string {
	t.Helper()
	var text strings.Builder
	pages := filesWith(t, ".md")
	for _, path := range slices.Sorted(maps.Keys(pages)) {
		if above, _, ok := strings.Cut(pages[path], mark); ok {
			text.WriteString(above)
		}
	}
	if text.Len() == 0 {
		t.Fatalf("no page contains %q", mark)
	}
	return text.String()
}

// TestDeploymentFiles checks settings whose absence would be dangerous or confusing.
func TestDeploymentFiles(t *testing.T) {
	t.Parallel()
	// The API of the containers does not require tokens.
	published := regexp.MustCompile(`"\$\{[A-Z0-9_]+:-([^}]*)\}:\d+"`).FindAllStringSubmatch(rig.ReadFile(t, rig.Root+"/docker-compose.yml"), -1)
	if len(published) != 7 {
		t.Errorf("docker-compose.yml publishes %d ports, want 7", len(published))
	}
	for _, port := range published {
		if !strings.HasPrefix(port[1], "127.0.0.1:") {
			t.Errorf("docker-compose.yml publishes %s, which is not loopback", port[1])
		}
	}
	secret := rig.WriteFile(t, "5c1f0b6e9d3a4782b1e6c09f7a2d8354")
	for _, name := range []string{"compose", "cluster"} {
		file, err := filepath.Abs(rig.Root + "/deploy/" + name + "/onced.yaml")
		if err != nil {
			t.Fatal(err)
		}
		_, stderr, code := rig.Invoke(t, nil, "serve", "--node-id", "n1", "--config", file, "--cluster-secret-file", secret,
			"--http-addr", "192.0.2.1:1") // an address that no machine has, so that valid settings fail here
		if code == rig.ExitDone || !strings.Contains(stderr, "http_addr: listen tcp 192.0.2.1:1") && !strings.Contains(stderr, "tokens_file: open") {
			t.Errorf("%s: exit code %d, %s", file, code, stderr)
		}
	}
	version := regexp.MustCompile(`(?m)^go (\d+\.\d+)`).FindStringSubmatch(rig.ReadFile(t, rig.Root+"/go.mod"))[1]
	if !strings.Contains(rig.ReadFile(t, rig.Root+"/deploy/Dockerfile"), "\nFROM golang:"+version+" AS build\n") {
		t.Errorf("deploy/Dockerfile does not build with Go %s", version)
	}
}

package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// installClients lets the programs in dir import onced, and the packages in ONCED_NODE_MODULES. It creates links, which
// is faster than npm and pip. The tests in e2e/packaging use those.
func installClients(t *testing.T, dir string) {
	t.Helper()
	links := map[string]string{"node_modules/onced": root + "/clients/node", "onced.py": root + "/clients/python/onced.py"}
	if modules := os.Getenv("ONCED_NODE_MODULES"); modules != "" {
		packages, _ := filepath.Glob(filepath.Join(modules, "*"))
		for _, path := range packages {
			links["node_modules/"+filepath.Base(path)] = path
		}
	}
	if err := os.Mkdir(filepath.Join(dir, "node_modules"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, path := range links {
		target, err := filepath.Abs(path)
		if err == nil {
			err = os.Symlink(target, filepath.Join(dir, name))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestGuidesInstallClients checks that readers get this project's packages. A copied file gets no updates, and a
// package named onced in a registry is someone else's.
func TestGuidesInstallClients(t *testing.T) {
	const file = `(onced\.cjs|onced\.py|fetch-once\.mjs)`
	copies := regexp.MustCompile(`(?i)\b(copy|put|download)\s[^.]*` + file + `|/` + file + `['"]`)
	usesRegistry := regexp.MustCompile("(npm|yarn|pip3?|uv) (i|install|add)( [\\w-]+)* onced[\\s`@=]")
	imports := regexp.MustCompile(`(?m)^(import|from) onced\b|from 'onced['/]`)
	for path, text := range filesWith(t, ".md") {
		name := filepath.Base(path)
		if found := usesRegistry.FindString(text); found != "" {
			t.Errorf("%s installs from a registry: %q", path, found)
		}
		if name == "install.md" || name == "CHANGELOG.md" {
			continue
		}
		if found := copies.FindString(text); found != "" {
			t.Errorf("%s uses a file instead of the package: %q", path, found)
		}
		if filepath.Dir(path) == root+"/docs" && imports.MatchString(text) && !strings.Contains(text, "(install.md#clients)") {
			t.Errorf("%s imports onced, but has no link to install.md#clients", path)
		}
	}
}

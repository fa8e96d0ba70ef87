package main

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// root is the repository's root directory.
const root = "../.."

func readFile(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// filesWith returns the content of every file in the repository whose name ends with suffix, by its path.
func filesWith(t *testing.T, suffix string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch name := entry.Name(); {
		case err != nil:
			return err
		case entry.IsDir() && (name == "node_modules" || strings.HasPrefix(name, ".") && path != root):
			return filepath.SkipDir
		case !entry.IsDir() && strings.HasSuffix(name, suffix):
			files[path] = readFile(t, path)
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

// TestIndex checks that docs/README.md links to every page below docs, except those that only forward old links.
func TestIndex(t *testing.T) {
	index := readFile(t, root+"/docs/README.md")
	for path, text := range filesWith(t, ".md") {
		page, inDocs := strings.CutPrefix(path, root+"/docs/")
		if inDocs && page != "README.md" && !strings.Contains(text, "\nThis page has moved to ") && !strings.Contains(index, "]("+page+")") {
			t.Errorf("docs/README.md does not link to %s", page)
		}
	}
}

// TestNamesInDocs checks that the log messages, metrics, and scripts in the documentation exist. Log messages are
// documented in tables whose second column is the level.
func TestNamesInDocs(t *testing.T) {
	var code strings.Builder
	for path, text := range filesWith(t, ".go") {
		if !strings.HasSuffix(path, "_test.go") {
			code.WriteString(text)
		}
	}
	messages := 0
	for path, text := range filesWith(t, ".md") {
		for _, m := range regexp.MustCompile("(?m)^\\| `([^`]+)` \\| (?:ERROR|WARN|INFO) \\|").FindAllStringSubmatch(text, -1) {
			if messages++; !strings.Contains(code.String(), `"`+m[1]+`"`) {
				t.Errorf("%s: nothing logs %q", path, m[1])
			}
		}
		for _, name := range regexp.MustCompile(`\bonced_[a-z_]+_(?:total|seconds|bytes)\b`).FindAllString(text, -1) {
			if !strings.Contains(code.String(), `"`+name+`"`) {
				t.Errorf("%s: there is no metric %s", path, name)
			}
		}
		for _, script := range regexp.MustCompile(`\bscripts/[a-z-]+`).FindAllString(text, -1) {
			if _, err := os.Stat(filepath.Join(root, script)); err != nil {
				t.Errorf("%s: %v", path, err)
			}
		}
	}
	if messages == 0 {
		t.Error("no log message is documented")
	}
}

// TestLinks checks that every relative link in the documentation leads to a file and a heading that exist.
func TestLinks(t *testing.T) {
	link := regexp.MustCompile(`\]\(([^)#: ]*)(?:#([^) ]*))?\)`)
	heading := regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor := regexp.MustCompile(`[^\p{L}\p{N} _-]`)
	for path, text := range filesWith(t, ".md") {
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			target := path
			if m[1] != "" {
				target = filepath.Join(filepath.Dir(path), m[1])
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: %v", path, err)
				continue
			}
			found := m[2] == ""
			if !found {
				for _, h := range heading.FindAllStringSubmatch(readFile(t, target), -1) {
					anchor := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-")
					found = found || anchor == m[2]
				}
			}
			if !found {
				t.Errorf("%s: %s has no heading #%s", path, target, m[2])
			}
		}
	}
}

// TestDeploymentFiles checks settings whose absence would be dangerous or confusing.
func TestDeploymentFiles(t *testing.T) {
	t.Parallel()
	// The API of the containers does not require tokens.
	published := regexp.MustCompile(`"\$\{[A-Z0-9_]+:-([^}]*)\}:\d+"`).FindAllStringSubmatch(readFile(t, root+"/docker-compose.yml"), -1)
	if len(published) != 7 {
		t.Errorf("docker-compose.yml publishes %d ports, want 7", len(published))
	}
	for _, port := range published {
		if !strings.HasPrefix(port[1], "127.0.0.1:") {
			t.Errorf("docker-compose.yml publishes %s, which is not loopback", port[1])
		}
	}
	secret := writeFile(t, "5c1f0b6e9d3a4782b1e6c09f7a2d8354")
	for _, name := range []string{"compose", "cluster"} {
		file, err := filepath.Abs(root + "/deploy/" + name + "/onced.yaml")
		if err != nil {
			t.Fatal(err)
		}
		_, stderr, code := invoke(t, nil, "serve", "--node-id", "n1", "--config", file, "--cluster-secret-file", secret,
			"--http-addr", "192.0.2.1:1") // an address that no machine has, so that valid settings fail here
		if code == exitDone || !strings.Contains(stderr, "http_addr: listen tcp 192.0.2.1:1") && !strings.Contains(stderr, "tokens_file: open") {
			t.Errorf("%s: exit code %d, %s", file, code, stderr)
		}
	}
	version := regexp.MustCompile(`(?m)^go (\d+\.\d+)`).FindStringSubmatch(readFile(t, root+"/go.mod"))[1]
	if !strings.Contains(readFile(t, root+"/deploy/Dockerfile"), "\nFROM golang:"+version+" AS build\n") {
		t.Errorf("deploy/Dockerfile does not build with Go %s", version)
	}
}

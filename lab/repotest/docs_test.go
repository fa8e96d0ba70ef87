package repotest

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// root is the repository's root directory.
const root = "../.."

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
			files[path] = read(t, path)
		}
		return nil
	})
	if err != nil || len(files) == 0 {
		t.Fatalf("found %d files that end with %s, error %v", len(files), suffix, err)
	}
	return files
}

// TestIndex checks that docs/README.md links to every page below docs.
func TestIndex(t *testing.T) {
	index := read(t, root+"/docs/README.md")
	for path := range filesWith(t, ".md") {
		page, inDocs := strings.CutPrefix(path, root+"/docs/")
		if inDocs && page != "README.md" && !strings.Contains(index, "]("+page+")") {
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
				for _, h := range heading.FindAllStringSubmatch(read(t, target), -1) {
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

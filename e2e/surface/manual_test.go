//go:build e2e

package surface

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// release is the commit of the last release, 1.3.0.
const release = "faf502fd"

// workingTree is the root of the repository.
const workingTree = "../.."

// manualPages contains the patterns of the pages that users read.
var manualPages = []string{"README.md", "docs/*.md", "clients/README.md", "clients/*/README.md"}

var (
	codeBlock  = regexp.MustCompile("(?ms)^ *```(\\w*)\\n(.*?)^ *```")
	codeSpan   = regexp.MustCompile("`([^`]+)`")
	identifier = regexp.MustCompile(`[A-Za-z_]\w*`)
)

// readFiles returns the contents of the files below dir that match the patterns, by their paths from there. Each pattern
// must match a file.
func readFiles(t *testing.T, dir string, patterns ...string) map[string]string {
	t.Helper()
	files := map[string]string{}
	for _, pattern := range patterns {
		paths, err := filepath.Glob(filepath.Join(dir, pattern))
		if err != nil || len(paths) == 0 {
			t.Fatalf("%s has no file %s: %v", dir, pattern, err)
		}
		for _, path := range paths {
			content, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			files[strings.TrimPrefix(path, dir+"/")] = string(content)
		}
	}
	return files
}

// blocksIn returns the code blocks of a page that are in one of the languages.
func blocksIn(page string, languages ...string) (blocks []string) {
	for _, m := range codeBlock.FindAllStringSubmatch(page, -1) {
		if slices.Contains(languages, m[1]) {
			blocks = append(blocks, m[2])
		}
	}
	return blocks
}

// spansIn returns the pieces of code within the sentences and tables of a text.
func spansIn(text string) (spans []string) {
	prose := codeBlock.ReplaceAllString(text, "")
	for _, m := range codeSpan.FindAllStringSubmatch(prose, -1) {
		spans = append(spans, m[1])
	}
	return spans
}

// wantChecked fails if a test has found nothing to check, which means that it no longer understands the manual.
func wantChecked(t *testing.T, count int, what string) {
	t.Helper()
	t.Logf("checked %d %s", count, what)
	if count == 0 {
		t.Errorf("found no %s in the manual of %s", what, release)
	}
}

package repotest

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	headingPattern = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor    = regexp.MustCompile(`[^\p{L}\p{N} _-]`)

	// A citation of a section can continue on the next line of a comment. The first group is set if it cites an RFC.
	sectionCitation = regexp.MustCompile(`(RFC \d+[\s/]+)?§(\d+(?:\.\d+)*)|[Ss]ection (\d+(?:\.\d+)*) of the specification`)
)

// headingsOf returns the headings of a Markdown file.
func headingsOf(path string) (headings []string, err error) {
	content, err := os.ReadFile(path)
	for _, m := range headingPattern.FindAllStringSubmatch(string(content), -1) {
		headings = append(headings, m[1])
	}
	return headings, err
}

// TestCitations verifies that comments and messages cite only existing sections of the specification.
func TestCitations(t *testing.T) {
	t.Chdir("../..")
	sections := map[string]bool{"5": true} // all of docs/api.md
	for _, page := range []string{"docs/spec.md", "docs/api.md"} {
		headings, err := headingsOf(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, heading := range headings {
			number, _, _ := strings.Cut(heading, " ")
			sections[strings.TrimSuffix(number, ".")] = true
		}
	}
	cited, extensions := 0, []string{".cjs", ".go", ".md", ".proto", ".py", ".txt", ".yaml"}
	err := filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (entry.Name() == "node_modules" || path != "." && entry.Name()[0] == '.'):
			return filepath.SkipDir
		case entry.IsDir() || !slices.Contains(extensions, filepath.Ext(path)):
			return nil
		}
		content, err := os.ReadFile(path)
		for _, m := range sectionCitation.FindAllStringSubmatch(string(content), -1) {
			if cited++; m[1] == "" && !sections[m[2]+m[3]] {
				t.Errorf("%s: the specification has no section %s", path, m[2]+m[3])
			}
		}
		return err
	})
	if err != nil || cited == 0 {
		t.Fatalf("found %d citations, error %v", cited, err)
	}
}

// checkPage verifies that a page that the file at path names exists, and has a heading for the anchor, if there is one.
func checkPage(t *testing.T, path, page, anchor string) {
	t.Helper()
	headings, err := headingsOf(page)
	isAnchor := func(heading string) bool {
		return anchor == strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(heading), ""), " ", "-")
	}
	if err != nil {
		t.Errorf("%s: %v", path, err)
	} else if anchor != "" && !slices.ContainsFunc(headings, isAnchor) {
		t.Errorf("%s: %s has no heading #%s", path, page, anchor)
	}
}

//go:build e2e

package surface

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// A library is a client in another language.
type library struct {
	language     string         // as a code block names it
	declarations string         // the pattern of the files that declare its names
	ignored      *regexp.Regexp // the parts of these files that declare nothing for users
}

var libraries = []library{
	{"js", "clients/node/*.d.?ts", regexp.MustCompile(`(?s:/\*.*?\*/)|//.*`)},
	{"python", "clients/python/onced-stubs/*.pyi", regexp.MustCompile(`#.*|(?m:^(from|import) .*)|(?s:__all__ = \[.*?\])`)},
	{"java", "clients/java/src/main/java/io/github/onced/*.java", regexp.MustCompile(`(?s:/\*.*?\*/)|//.*`)},
}

// declared returns the identifiers in the library's declarations in dir.
func (l library) declared(t *testing.T, dir string) map[string]bool {
	names := map[string]bool{}
	for _, text := range readFiles(t, dir, l.declarations) {
		for line := range strings.Lines(l.ignored.ReplaceAllString(text, "")) {
			if l.language == "java" && !strings.Contains(line, "public ") {
				continue
			}
			for _, name := range identifier.FindAllString(line, -1) {
				names[name] = true
			}
		}
	}
	return names
}

// TestLibraries takes a word in the manual's code for a name of a library if the release's declarations have it. It misses
// an option that one function has lost while another still has it.
func TestLibraries(t *testing.T) {
	released := testenv.Source(t, release)
	pages := readFiles(t, released, manualPages...)
	for _, l := range libraries {
		t.Run(l.language, func(t *testing.T) {
			old, current := l.declared(t, released), l.declared(t, workingTree)
			shown := map[string]bool{}
			for _, page := range pages {
				code := slices.Concat(spansIn(page), blocksIn(page, l.language))
				for _, name := range identifier.FindAllString(strings.Join(code, "\n"), -1) {
					if old[name] {
						shown[name] = true
					}
				}
			}
			for name := range shown {
				if !current[name] {
					t.Errorf("the manual shows %s, which %s no longer declares", name, l.declarations)
				}
			}
			wantChecked(t, len(shown), "names")
		})
	}
}

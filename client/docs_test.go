package client_test

import (
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/client"
)

// matchesIn returns the first group of each match of pattern. It fails the test if nothing matches.
func matchesIn(t *testing.T, text, pattern string) (groups []string) {
	t.Helper()
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		groups = append(groups, m[1])
	}
	if len(groups) == 0 {
		t.Fatalf("nothing matches %s", pattern)
	}
	return groups
}

// TestOptionsAreDocumented compares the table in docs/middleware.md with the options of all three middlewares.
func TestOptionsAreDocumented(t *testing.T) {
	find := func(path, pattern string) string {
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return strings.Join(matchesIn(t, string(content), pattern), "\n")
	}
	node := find("../clients/node/onced.cjs", `(?m)^const (?:operation|client|middleware)Options = \{([^}]*)\}`)
	python := find("../clients/python/onced.py", `(?s)\nclass _Middleware:.*?def __init__\(self, app(,.*?)\):\n`)
	goOptions := []string{"Config.Nodes", "Config.Token", "Config.ClusterID", "Config.RootCAs"}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[client.Options]()) {
		if field.Name != "Tenant" { // the old name of Account
			goOptions = append(goOptions, field.Name)
		}
	}
	table := find("../docs/middleware.md", `(?m)^\| Node\.js \| Python \| Go \|.*\n.*\n((?:\|.*\n)+)`)

	for column, language := range []struct {
		name    string
		options []string
	}{
		{"Node.js", matchesIn(t, node, `(\w+):`)},
		{"Python", matchesIn(t, python, `,\s+(\w+)`)},
		{"Go", goOptions},
	} {
		var cells string
		for row := range strings.Lines(table) {
			cells += strings.Split(row, "|")[1+column]
		}
		documented := matchesIn(t, cells, "`([^`]+)`")
		for _, option := range language.options {
			if !slices.Contains(documented, option) {
				t.Errorf("docs/middleware.md does not list %s for %s", option, language.name)
			}
		}
		for _, option := range documented {
			if !slices.Contains(language.options, option) {
				t.Errorf("docs/middleware.md lists %s for %s, which does not exist", option, language.name)
			}
		}
	}
}

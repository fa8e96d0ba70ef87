// Package repotest has the tests of the repository as a whole.
package repotest

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// layers lists the directories of the module from the bottom to the top. A package can import those of its own layer
// and of the layers below. A directory includes its subdirectories.
var layers = [][]string{
	{"."},
	{"internal"},
	{"fsm"},
	{"store"},
	{"cluster"},
	{"client", "console", "gateway", "httpapi", "redisapi"},
	{"cmd"},
	{"clients", "e2e", "examples", "lab", "scripts"},
}

// upwardImports are the exceptions, with their reasons.
var upwardImports = map[string]string{
	"internal/legacy imports fsm":         "it converts old rows to those of fsm, for both store and cluster",
	"internal/legacy imports fsm/command": "it applies old log entries",
}

// TestImportsPointDownward checks the imports of all packages, except those of their tests.
func TestImportsPointDownward(t *testing.T) {
	t.Chdir("../..")
	const module = "github.com/onced/onced"
	out, err := exec.CommandContext(t.Context(), "go", "list", "-f", `{{.ImportPath}} {{join .Imports " "}}`, "./...").Output()
	if err != nil {
		t.Fatal(err)
	}
	layerOf := func(dir string) int {
		top, _, _ := strings.Cut(dir, "/")
		return slices.IndexFunc(layers, func(layer []string) bool { return slices.Contains(layer, top) })
	}
	found := map[string]bool{}
	for line := range strings.Lines(string(out)) {
		var dirs []string // the package, then its imports
		for _, path := range strings.Fields(line) {
			if path == module {
				dirs = append(dirs, ".")
			} else if dir, ok := strings.CutPrefix(path, module+"/"); ok {
				dirs = append(dirs, dir)
			}
		}
		if layerOf(dirs[0]) < 0 {
			t.Errorf("%s is in no layer; add its directory to layers", dirs[0])
			continue
		}
		for _, imported := range dirs[1:] {
			edge := dirs[0] + " imports " + imported
			found[edge] = layerOf(imported) > layerOf(dirs[0])
			if found[edge] && upwardImports[edge] == "" {
				t.Errorf("%s, which is in a higher layer", edge)
			}
		}
	}
	for edge := range upwardImports {
		if !found[edge] {
			t.Errorf("the exception %q is no longer needed", edge)
		}
	}
}

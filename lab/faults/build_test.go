//go:build slow

package faults

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// TestBuildChecksOverlay uses go build -n, which prints the steps of a build without taking them.
func TestBuildChecksOverlay(t *testing.T) {
	testenv.Processes(t)
	content := filepath.Join(t.TempDir(), "content.go")
	if err := os.WriteFile(content, []byte("package fsm\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	file := func(name string) map[string]string { return map[string]string{sourcePath(name): content} }
	for _, c := range []struct {
		name    string
		machine string
		overlay Overlay
		want    []string // parts of the error
	}{
		{"valid", machinePath, Overlay{Replace: file("fsm/doc.go"), Add: file("fsm/new.go")}, nil},
		{"target has moved", "cmd/onced/machine.go", Overlay{}, []string{"is missing", "cmd/onced/machine.go"}},
		{"target is not compiled", "lab/testenv/testenv.go", Overlay{}, []string{"is not compiled", "testenv.go"}},
		{"missing file", machinePath, Overlay{Replace: file("fsm/new.go")}, []string{"is missing", "fsm/new.go"}},
		{"package that is not imported", machinePath, Overlay{Replace: file("lab/testenv/testenv.go")}, []string{"is not compiled", "testenv.go"}},
		{"file of another system", machinePath, Overlay{Add: file("fsm/new_plan9.go")}, []string{"is not compiled", "new_plan9.go"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			err := c.overlay.build(t.Context(), sourcePath(c.machine), []string{"-n", "github.com/onced/onced/fsm"})
			if c.want == nil && err != nil {
				t.Error(err)
			}
			for _, want := range c.want {
				if !strings.Contains(errorText(err), want) {
					t.Errorf("got error %v, want one with %q", err, want)
				}
			}
		})
	}
}

//go:build long && linux

package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced/lab/chaos/nemesis"
	"github.com/onced/onced/lab/testenv"
)

// TestBugs verifies that every known bug still applies to the source and builds.
func TestBugs(t *testing.T) {
	testenv.Programs(t, "git")
	t.Setenv("CGO_ENABLED", "0") // shares compiled packages with the other builds of onced
	bugs, err := readBugs()
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range bugs {
		t.Run(b.name, func(t *testing.T) {
			if _, err := nemesis.Named(strings.Split(b.faults, ",")); err != nil {
				t.Error(err)
			}
			overlay, err := b.apply("../..", t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			packages := map[string]bool{}
			for file := range overlay.Replace {
				packages[filepath.Dir(file)] = true
			}
			for dir := range packages {
				if err := overlay.Build(t.Context(), dir); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

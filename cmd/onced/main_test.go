package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The exit codes that the documentation promises.
const (
	exitDone     = 0
	exitFailed   = 1
	exitRefused  = 2
	exitDegraded = 3
)

func writeFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "onced.yaml")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// wantFields checks that each line of text begins a line of got, regardless of the number of spaces.
func wantFields(t *testing.T, got, text string) {
	t.Helper()
	squeeze := func(line string) string { return strings.Join(strings.Fields(line), " ") }
	var lines []string
	for line := range strings.SplitSeq(got, "\n") {
		lines = append(lines, squeeze(line))
	}
	for line := range strings.SplitSeq(text, "\n") {
		if want := squeeze(line); want != "" && !slices.ContainsFunc(lines, func(l string) bool { return strings.HasPrefix(l, want) }) {
			t.Errorf("line %q is missing in\n%s", want, got)
		}
	}
}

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

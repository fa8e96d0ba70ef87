//go:build e2e

package rig

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Root is the repository's root directory.
const Root = "../.."

// ContentOf returns the bytes of a file.
func ContentOf(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

// ReadFile returns the text of a file.
func ReadFile(t *testing.T, path string) string {
	t.Helper()
	return string(ContentOf(t, path))
}

// Recipe returns a file of the repository.
func Recipe(t *testing.T, path string) string {
	t.Helper()
	return ReadFile(t, filepath.Join(Root, path))
}

// NewSecret returns the path of a file from onced secret.
func NewSecret(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "secret")
	Run(t, "secret", file).Want(t, 0)
	return file
}

// Read is like ReadFile, for the cluster's test.
func (c *Cluster) Read(path string) string {
	c.T.Helper()
	return ReadFile(c.T, path)
}

// Save replaces a file in one step, because a process may be reading it.
func (c *Cluster) Save(path, content string) {
	c.T.Helper()
	c.Must(os.WriteFile(path+".new", []byte(content), 0o600))
	c.Must(os.Rename(path+".new", path))
}

// WriteFile returns the path of a new temporary file with this content.
func WriteFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "onced.yaml")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// EditExample returns text with each old string, which must exist, replaced by the following one.
func EditExample(t *testing.T, text string, pairs ...string) string {
	t.Helper()
	for pair := range slices.Chunk(pairs, 2) {
		if !strings.Contains(text, pair[0]) {
			t.Fatalf("the example no longer contains %q", pair[0])
		}
		text = strings.Replace(text, pair[0], pair[1], 1)
	}
	return text
}

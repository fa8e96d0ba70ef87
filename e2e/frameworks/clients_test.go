//go:build e2e && linux

package frameworks

import (
	"archive/zip"
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// clients are the clients of one commit, or those of the working tree.
type clients struct {
	commit    string                 // "" for the working tree
	source    func() (string, error) // returns the root of the source code
	goService func() (string, error) // returns the path of the service for net/http
}

var (
	tested   = clientsOf(os.Getenv("ONCED_CLIENTS_FROM"))
	released = clientsOf("fafb2f4")
)

func clientsOf(commit string) *clients {
	c := &clients{commit: commit}
	c.source = sync.OnceValues(func() (string, error) {
		if commit == "" {
			return filepath.Abs(root)
		}
		return extract(commit)
	})
	c.goService = sync.OnceValues(func() (string, error) {
		source, err := c.source()
		if err != nil {
			return "", err
		}
		dir, err := os.MkdirTemp(scratch, "service-")
		if err != nil {
			return "", err
		}
		path := filepath.Join(dir, "service")
		return path, run(source, "go", "build", "-buildvcs=false", "-o", path, "./"+goService)
	})
	return c
}

// goService is the directory of the service for net/http, from the root.
const goService = "e2e/frameworks/services/go"

// require skips the test if the repository does not have the commit.
func (c *clients) require(t *testing.T) {
	t.Helper()
	testenv.Programs(t, "git")
	if err := run(root, "git", "cat-file", "-e", c.commit+"^{commit}"); err != nil {
		t.Skipf("needs a Git clone that contains commit %s; run git fetch --unshallow", c.commit)
	}
}

// extract returns a new directory with the files of a commit, and with the current service for net/http.
func extract(commit string) (string, error) {
	dir, err := os.MkdirTemp(scratch, "source-")
	if err != nil {
		return "", err
	}
	archive, err := exec.Command("git", "-C", root, "archive", "--format=zip", "-0", commit, "--", ".", ":!e2e").Output()
	if err != nil {
		return "", err
	}
	files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		return "", err
	}
	if err := os.CopyFS(dir, files); err != nil {
		return "", err
	}
	if err := os.CopyFS(filepath.Join(dir, goService), os.DirFS(filepath.Join(root, goService))); err != nil {
		return "", err
	}
	main := filepath.Join(dir, goService, "main.go")
	code, err := os.ReadFile(main)
	if err != nil {
		return "", err
	}
	oldNames := strings.NewReplacer("Options{Account:", "Options{Tenant:", "SingleAccount", "SingleTenant") // before 1.0.0
	return dir, os.WriteFile(main, []byte(oldNames.Replace(string(code))), 0o600)
}

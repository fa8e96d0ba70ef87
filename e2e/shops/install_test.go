//go:build e2e && linux

package shops

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// installPip installs testdata/NAME/requirements.txt into a virtual environment, and returns the path of its Python.
// A shop that needs an older Python names it in testdata/NAME/.python-version.
func installPip(t *testing.T, name string) string {
	t.Helper()
	python := "python3"
	if version, err := os.ReadFile(filepath.Join("testdata", name, ".python-version")); err == nil {
		python = "python" + strings.TrimSpace(string(version))
	}
	testenv.Programs(t, python)
	requirements := filepath.Join("testdata", name, "requirements.txt")
	dir := cached(t, name, run(t, "", nil, python, "-VV")+readFile(t, requirements), func(dir string) {
		run(t, "", nil, python, "-m", "venv", dir)
		run(t, "", nil, filepath.Join(dir, "bin", "pip"), "install", "--disable-pip-version-check", "--requirement", requirements)
	})
	return filepath.Join(dir, "bin", "python3")
}

// installNpm installs testdata/NAME/package-lock.json without its scripts, and returns the path of node_modules.
func installNpm(t *testing.T, name string) string {
	t.Helper()
	testenv.Programs(t, "node", "npm")
	source := filepath.Join("testdata", name)
	dir := cached(t, name, run(t, "", nil, "node", "--version")+readFile(t, filepath.Join(source, "package-lock.json")), func(dir string) {
		run(t, source, nil, "cp", "package.json", "package-lock.json", dir)
		run(t, dir, nil, "npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier")
	})
	return filepath.Join(dir, "node_modules")
}

// cached returns a directory in the user's cache that fill has filled, in this run or in an earlier one with the same
// name and inputs. If fill was interrupted, it starts over.
func cached(t *testing.T, name, inputs string, fill func(dir string)) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	must(t, err)
	dir := filepath.Join(cache, "onced-shops", fmt.Sprintf("%s-%.6x", name, sha256.Sum256([]byte(inputs))))
	must(t, os.MkdirAll(filepath.Dir(dir), 0o700))
	lock, err := os.Create(dir + ".lock")
	must(t, err)
	defer lock.Close()
	must(t, syscall.Flock(int(lock.Fd()), syscall.LOCK_EX))
	complete := filepath.Join(dir, ".complete")
	if _, err := os.Stat(complete); err != nil {
		t.Logf("installing %s into %s", name, dir)
		must(t, os.RemoveAll(dir))
		must(t, os.Mkdir(dir, 0o700))
		fill(dir)
		must(t, os.WriteFile(complete, nil, 0o600))
	}
	return dir
}

// run runs a command in a directory with additional variables, and returns its output. It logs while it waits.
func run(t *testing.T, dir string, env []string, args ...string) string {
	t.Helper()
	command := exec.CommandContext(t.Context(), args[0], args[1:]...)
	command.Dir = dir
	command.Env = append(command.Environ(), env...)
	var output []byte
	done := make(chan error)
	go func() {
		var err error
		output, err = command.CombinedOutput()
		done <- err
	}()
	for start := time.Now(); ; {
		select {
		case err := <-done:
			if err != nil {
				t.Fatalf("%s: %v\n%s", command, err, output)
			}
			return string(output)
		case <-time.After(15 * time.Second):
			t.Logf("%s has run for %s", filepath.Base(args[0]), time.Since(start).Round(time.Second))
		}
	}
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	return string(text)
}

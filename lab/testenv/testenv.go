// Package testenv skips tests that cannot run on this machine, and provides the onced command to
// those that start it.
//
// CI fails if a test is skipped, unless the message starts with "not in this run:". Every
// other message names what is missing and how to get it.
//
// Once a test has asked this package for a program, go test does not cache the result, and the test uses the npm and Python
// packages that scripts/test setup has installed.
package testenv

import (
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// NotInThisRun skips a test that is left out on purpose.
func NotInThisRun(t testing.TB, reason string) {
	t.Helper()
	t.Skip("not in this run: " + reason)
}

// Processes marks a test that uses other programs, so that go test does not cache its result. With -short, it skips the test.
func Processes(t testing.TB) {
	t.Helper()
	prepareForPrograms()
	if testing.Short() {
		NotInThisRun(t, "-short leaves out tests that start processes")
	}
}

// Missing skips a test that needs a program from a Debian package.
func Missing(t testing.TB, program, debianPackage string) {
	t.Helper()
	t.Skipf("needs %s (Debian package %s)", program, debianPackage)
}

// debianPackages lists the programs whose package has another name.
var debianPackages = map[string]string{
	"cat":             "coreutils",
	"cp":              "coreutils",
	"ip":              "iproute2",
	"javac":           "default-jdk-headless",
	"mvn":             "maven",
	"nginx":           "nginx-light",
	"node":            "nodejs",
	"php":             "php-cli",
	"promtool":        "prometheus",
	"redis-cli":       "redis-tools",
	"rm":              "coreutils",
	"sh":              "dash",
	"sleep":           "coreutils",
	"systemd-analyze": "systemd",
}

// Programs skips a test unless it may start processes and all programs are in PATH.
func Programs(t testing.TB, programs ...string) {
	t.Helper()
	Processes(t)
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			debianPackage, ok := debianPackages[program]
			if !ok {
				debianPackage = program
			}
			Missing(t, program, debianPackage)
		}
	}
}

// Python skips a test unless python3 can import all modules.
func Python(t testing.TB, modules ...string) {
	t.Helper()
	Programs(t, "python3")
	list := strings.Join(modules, ", ")
	if out, err := exec.Command("python3", "-c", "import "+list).CombinedOutput(); err != nil {
		t.Skipf("needs the Python modules %s, which scripts/test setup installs (Debian package python3-venv): %s", list, out)
	}
}

// NodeModules returns the absolute path of the directory in ONCED_NODE_MODULES. It skips the test
// unless Node.js is installed and the directory contains all packages.
func NodeModules(t testing.TB, packages ...string) string {
	t.Helper()
	Programs(t, "node")
	dir := os.Getenv("ONCED_NODE_MODULES")
	for _, name := range packages {
		if _, err := os.Stat(filepath.Join(dir, name)); dir == "" || err != nil {
			t.Skipf("needs %s in ONCED_NODE_MODULES, which scripts/test setup installs (Debian package npm)", name)
		}
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// Root checks the result of an action that requires privileges. It skips the test if the
// permission was denied, and fails it after any other error.
func Root(t testing.TB, action string, err error) {
	t.Helper()
	switch {
	case errors.Is(err, syscall.EPERM), errors.Is(err, syscall.EACCES):
		t.Skipf("needs root: %s: %v", action, err)
	case err != nil:
		t.Fatalf("%s: %v", action, err)
	}
}

// Binary puts the onced command into dir and returns its path. Like a release, the command does not
// use cgo. Binary links to the file in ONCED_BINARY if that is such a build, and otherwise builds
// the command.
func Binary(dir string) (string, error) {
	prepareForPrograms()
	path := filepath.Join(dir, "onced")
	if built := os.Getenv("ONCED_BINARY"); built != "" {
		info, err := buildinfo.ReadFile(built)
		if err == nil {
			built, err = filepath.Abs(built)
		}
		if err != nil {
			return "", fmt.Errorf("ONCED_BINARY: %w", err)
		}
		if slices.Contains(info.Settings, debug.BuildSetting{Key: "CGO_ENABLED", Value: "0"}) {
			return path, os.Symlink(built, path)
		}
	}
	build := exec.Command("go", "build", "-o", path, "./cmd/onced")
	build.Dir, build.Env = repository(), append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("building onced: %w\n%s", err, out)
	}
	return path, nil
}

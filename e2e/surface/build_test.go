//go:build e2e

package surface

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/tools/go/packages"

	"github.com/onced/onced/lab/testenv"
)

const root = "../.."

// A build is the source and the binary of a release or of the working tree.
type build struct {
	source, binary string
	// released contains the items of all releases. A part tries them in addition to those that the build advertises.
	// It is nil while a release is recorded.
	released release

	// Several parts share these results.
	packages func() ([]*packages.Package, error)
	commands func() ([]command, error)
}

func newBuild(source, binary string) *build {
	b := &build{source: source, binary: binary}
	b.packages = sync.OnceValues(func() ([]*packages.Package, error) { return loadPackages(source, "./...") })
	b.commands = sync.OnceValues(b.readCommands)
	return b
}

func workingTree(t *testing.T) *build {
	source, err := filepath.Abs(root)
	must(t, err)
	binary, err := testenv.Binary(t.TempDir())
	must(t, err)
	return newBuild(source, binary)
}

func buildOf(t *testing.T, revision string) *build {
	source, binary := checkOut(t, revision), filepath.Join(t.TempDir(), "onced")
	_, err := output([]string{"CGO_ENABLED=0"}, "go", "build", "-C", source, "-buildvcs=false", "-o", binary, "./cmd/onced")
	must(t, err)
	return newBuild(source, binary)
}

// checkOut returns a directory with the files of a tag or commit.
func checkOut(t *testing.T, revision string) string {
	testenv.Programs(t, "git")
	if _, err := output(nil, "git", "-C", root, "cat-file", "-e", revision+"^{commit}"); err != nil {
		t.Skipf("needs a Git clone that contains %s; run git fetch --unshallow --tags", revision)
	}
	archive, err := output(nil, "git", "-C", root, "archive", "--format=zip", "-0", revision)
	must(t, err)
	files, err := zip.NewReader(strings.NewReader(archive), int64(len(archive)))
	must(t, err)
	dir := t.TempDir()
	must(t, os.CopyFS(dir, files))
	return dir
}

// environment returns this process's variables without those that configure onced, and with the given ones.
func environment(env []string) []string {
	return append(slices.DeleteFunc(os.Environ(), func(entry string) bool { return strings.HasPrefix(entry, "ONCED_") }), env...)
}

// output runs a program that must succeed, and returns its standard output.
func output(env []string, program string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.Command(program, args...)
	cmd.Env, cmd.Stderr = environment(env), &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s%.4000s", cmd, err, &stderr, out)
	}
	return string(out), nil
}

// try runs onced in an empty directory, and returns its output whether it succeeds or not.
func (b *build) try(t *testing.T, env []string, args ...string) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "onced-surface-")
	must(t, err)
	defer os.RemoveAll(dir)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, b.binary, args...)
	cmd.Dir, cmd.Env = dir, environment(env)
	out, err := cmd.CombinedOutput()
	if ctx.Err() != nil || err != nil && !errors.As(err, new(*exec.ExitError)) {
		t.Fatalf("%s: %v\n%s", cmd, errors.Join(ctx.Err(), err), out)
	}
	return string(out)
}

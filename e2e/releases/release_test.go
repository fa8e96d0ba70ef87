//go:build e2e && linux

package releases

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// release is the commit of a release.
type release string

// released lists all releases, oldest first. Each one has a recording in testdata.
var released = []release{first, "fafb2f4", level8, level10, level11, level12, withSetup}

// first is the release whose data directories need onced migrate. It has no Redis port, decisions, import, or export.
const first release = "1021528"

// level8 is the first release with the feature levels 4 to 8: routes, named lookups, steps, guards, encryption, and erasure.
const level8 release = "8b49351"

// level10 is the first release with the feature levels 9 and 10: orders and named operations.
const level10 release = "bdcaf73"

// level11 is the first release that passes operations on, takes a step's result from an operator, and has payments without keys.
const level11 release = "5ac0696"

// level12 is the first release with gaps that an operator starts, default tenants in the cluster, and late responses.
const level12 release = "8378099"

// withSetup is the first release that writes setup folders.
const withSetup release = "faf502fd"

// since reports whether the release is the other one, or a later one.
func (r release) since(other release) bool {
	return slices.Index(released, r) >= slices.Index(released, other)
}

func (r release) archive() string { return filepath.Join("testdata", string(r)+".tar.zst") }

var binaries = flag.String("binaries", "", "a directory with the files onced-COMMIT, which the tests then do not build")

// source returns a new directory with the files of the release.
func (r release) source(t *testing.T) string {
	t.Helper()
	return testenv.Source(t, string(r))
}

// build builds the programs of the release from its source. flags are those of go build.
func (r release) build(t *testing.T, source string, flags ...string) programs {
	t.Helper()
	t.Logf("building %s", r)
	module, err := run(source, "go", "list", "-m")
	must(t, err)
	files := []string{"middleware/main.go"}
	if r.since(level8) {
		files = append(files, "middleware/features.go")
	}
	if r.since(level10) {
		files = append(files, "middleware/operations.go")
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		must(t, err)
		text = bytes.ReplaceAll(text, []byte("github.com/onced/onced"), []byte(strings.TrimSpace(module)))
		if !r.since(level10) { // These releases have only the old names.
			text = bytes.ReplaceAll(text, []byte("Account: client.HeaderAccount("), []byte("Tenant: client.HeaderTenant("))
		}
		write(t, filepath.Join(source, "e2e", file), string(text))
	}
	p := programs{middleware: goBuild(t, source, "./e2e/middleware", flags...)}
	if *binaries == "" {
		p.onced = goBuild(t, source, "./cmd/onced", flags...)
	} else {
		p.onced, err = filepath.Abs(filepath.Join(*binaries, "onced-"+string(r)))
		must(t, err)
	}
	return p
}

// goBuild builds a command of the module in source, and returns its path.
func goBuild(t *testing.T, source, command string, flags ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), filepath.Base(command))
	args := append([]string{"go", "build", "-trimpath", "-buildvcs=false", "-o", path}, flags...)
	_, err := run(source, append(args, command)...)
	must(t, err)
	return path
}

// ahead is how far the clock of a recorded release is ahead. docs/internals/recordings.md explains why.
const ahead = 50 * 365 * 24 * time.Hour

// clockAhead returns the flags of go build for a program whose time.Now is ahead.
func clockAhead(t *testing.T) []string {
	t.Helper()
	goroot, err := run(".", "go", "env", "GOROOT")
	must(t, err)
	file, dir := filepath.Join(strings.TrimSpace(goroot), "src/time/time.go"), t.TempDir()
	text, err := os.ReadFile(file)
	must(t, err)
	const now = "func Now() Time {\n\tsec, nsec, mono := runtimeNow()\n"
	before, after, ok := strings.Cut(string(text), now)
	if !ok {
		t.Fatalf("%s does not contain %q; adapt clockAhead to this version of Go", file, now)
	}
	write(t, filepath.Join(dir, "time.go"), before+now+fmt.Sprintf("\tsec += %d\n", ahead/time.Second)+after)
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{file: filepath.Join(dir, "time.go")}})
	must(t, err)
	write(t, filepath.Join(dir, "overlay.json"), string(overlay))
	return []string{"-overlay", filepath.Join(dir, "overlay.json")}
}

// write writes a file, and creates its directory.
func write(t *testing.T, path, text string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o700))
	must(t, os.WriteFile(path, []byte(text), 0o600))
}

//go:build e2e

// Package install tests the files of a release in the way that users install them. The checks e2e, release, and
// install of scripts/test run these tests.
package install

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

const arch = runtime.GOARCH

// uniqueName returns a name for a Docker object that no other run of the tests uses.
func uniqueName(name string) string { return fmt.Sprintf("onced-install-%d-%s", os.Getpid(), name) }

// requireDocker skips the test unless a Docker engine is running.
func requireDocker(t *testing.T) {
	t.Helper()
	testenv.Processes(t)
	if err := exec.Command("docker", "info").Run(); err != nil {
		t.Skipf("needs a Docker engine: docker info: %v", err)
	}
}

// requireModule skips the test unless Debian's own Python can import a module.
func requireModule(t *testing.T, module, debianPackage string) {
	t.Helper()
	if exec.Command("/usr/bin/python3", "-c", "import "+module).Run() != nil {
		testenv.Missing(t, "the module "+module+" for /usr/bin/python3", debianPackage)
	}
}

// root returns the repository's root directory.
func root(t *testing.T) string {
	dir, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// shell runs bash scripts on this machine or in a container.
type shell struct {
	t      *testing.T
	name   string
	prefix []string // the command that starts bash in the right place
}

func host(t *testing.T, dir string) shell { return shell{t, "host", []string{"env", "--chdir", dir}} }

func (s shell) command(script string) *exec.Cmd {
	cmd := exec.Command(s.prefix[0], s.prefix[1:]...)
	cmd.Args = append(cmd.Args, "bash", "-euo", "pipefail", "-c", script)
	return cmd
}

// try returns the standard output of the script.
func (s shell) try(script string) (string, error) {
	cmd := s.command(script)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %s\n%w\n%s%s", s.name, script, err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

// run returns the standard output of a script that must succeed.
func (s shell) run(format string, args ...any) string {
	s.t.Helper()
	out, err := s.try(fmt.Sprintf(format, args...))
	if err != nil {
		s.t.Fatal(err)
	}
	return out
}

// expect checks the output of a script. In want, ... stands for any text.
func (s shell) expect(want, format string, args ...any) {
	s.t.Helper()
	pattern := "(?s)^" + strings.ReplaceAll(regexp.QuoteMeta(want), `\.\.\.`, ".*") + "$"
	if got := s.run(format, args...); !regexp.MustCompile(pattern).MatchString(got) {
		s.t.Fatalf("%s: %s\ngot  %q\nwant %q", s.name, fmt.Sprintf(format, args...), got, want)
	}
}

// await repeats a script until it succeeds.
func (s shell) await(format string, args ...any) {
	s.t.Helper()
	for end := time.Now().Add(3 * time.Minute); ; time.Sleep(500 * time.Millisecond) {
		_, err := s.try(fmt.Sprintf(format, args...))
		if err == nil {
			return
		}
		if time.Now().After(end) {
			s.t.Fatal(err)
		}
	}
}

// commitCopy commits a copy of the working tree to a new repository, so that uncommitted changes are tested too.
func commitCopy(t *testing.T) (dir string) {
	dir = t.TempDir()
	host(t, root(t)).run("git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -x -C %q", dir)
	host(t, dir).run("git init && git add . && git -c user.name=test -c user.email=test@example.com commit --no-gpg-sign -m test")
	return dir
}

// buildRelease builds a release for this machine's platform and returns its directory.
func buildRelease(t *testing.T, repository, version string) string {
	t.Log("building release", version)
	host(t, repository).run("scripts/release --platforms linux/%s %s", arch, version)
	return filepath.Join(repository, "dist", version)
}

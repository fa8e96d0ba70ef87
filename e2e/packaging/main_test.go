//go:build e2e

// Package packaging installs the clients and the command in the ways that docs/install.md describes, and uses them.
//
// The tests install from a temporary Git repository that contains the working tree, and from packages that are built
// from it. They need neither Docker nor root. If ONCED_BINARY is set, the nodes run that binary.
package packaging

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

const (
	root     = "../.."
	homepage = "https://github.com/onced/onced"
)

// scratch is the directory for the files that several tests share.
var scratch string

func TestMain(m *testing.M) {
	var err error
	if scratch, err = os.MkdirTemp("", "onced-packaging-"); err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(scratch)
	m.Run()
}

// begin skips the test without Git, and otherwise runs it in parallel.
func begin(t *testing.T) {
	t.Helper()
	testenv.Programs(t, "git")
	t.Parallel()
}

// require skips the test if a command fails because a Debian package is missing. In CI, it fails the test.
func require(t *testing.T, debianPackage string, command ...string) {
	t.Helper()
	if exec.Command(command[0], command[1:]...).Run() == nil {
		return
	}
	t.Skipf("cannot run %q; install the Debian package %s", strings.Join(command, " "), debianPackage)
}

// shell runs scripts in a directory.
type shell struct {
	dir string
	env []string // NAME=value, in addition to the environment of the test
}

// newProject returns a shell in an empty directory outside the checkout.
func newProject(t *testing.T) shell { return shell{dir: t.TempDir()} }

func (s shell) with(env ...string) shell { return shell{s.dir, slices.Concat(s.env, env)} }

// command returns the command for a script, which gets args as $1, $2, and so on.
func (s shell) command(script string, args ...string) *exec.Cmd {
	cmd := exec.Command("bash", append([]string{"-ec", script, "bash"}, args...)...)
	cmd.Dir = s.dir
	// The developer's settings must not select another cluster, repository, or copy of a client.
	inherited := slices.DeleteFunc(cmd.Environ(), ignoredVariable.MatchString)
	// Git can read only local repositories, so a URL that a test fails to replace does not reach GitHub.
	cmd.Env = slices.Concat(inherited, []string{"GIT_ALLOW_PROTOCOL=file", "GOWORK=off"}, s.env)
	return cmd
}

// try returns the standard output of a script.
func (s shell) try(script string, args ...string) (string, error) {
	cmd := s.command(script, args...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", script, err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

var ignoredVariable = regexp.MustCompile(`^(ONCED_\w+|GIT_(DIR|WORK_TREE|INDEX_FILE)|NODE_PATH|PYTHONPATH)=`)

// run returns the standard output of a script that must succeed.
func (s shell) run(t *testing.T, script string, args ...string) string {
	t.Helper()
	out, err := s.try(script, args...)
	must(t, err)
	return out
}

func (s shell) write(t *testing.T, name, content string) {
	t.Helper()
	must(t, os.WriteFile(filepath.Join(s.dir, name), []byte(content), 0o644))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path ...string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(path...))
	must(t, err)
	return string(content)
}

// shared returns a function that calls create only once, and returns the path that it created.
func shared(create func() (string, error)) func(*testing.T) string {
	once := sync.OnceValues(create)
	return func(t *testing.T) string {
		t.Helper()
		path, err := once()
		must(t, err)
		return path
	}
}

// repository returns a Git repository whose only commit contains the working tree.
var repository = shared(func() (string, error) {
	dir := filepath.Join(scratch, "repository")
	names, err := shell{dir: root}.try("git ls-files -z --cached --others --exclude-standard")
	if err != nil {
		return "", err
	}
	for name := range strings.SplitSeq(strings.TrimSuffix(names, "\x00"), "\x00") {
		if err := copyFile(filepath.Join(dir, name), filepath.Join(root, name)); err != nil {
			return "", err
		}
	}
	// The message makes the commit unique, and with it the version of the Go module.
	_, err = shell{dir, []string{"GIT_CONFIG_GLOBAL=" + os.DevNull}}.try(`git init && git add --force .
		git -c user.name=test -c user.email=test@example.com commit --message "$1"`, scratch)
	return dir, err
})

// copyFile copies a regular file. It ignores other files and deleted ones.
func copyFile(to, from string) error {
	info, err := os.Lstat(from)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !info.Mode().IsRegular() {
		return nil
	}
	content, readErr := os.ReadFile(from)
	if err := errors.Join(err, readErr, os.MkdirAll(filepath.Dir(to), 0o755)); err != nil {
		return err
	}
	return os.WriteFile(to, content, info.Mode())
}

// releaseTool returns the program that scripts/release runs. The script's flags for go build would compile the
// standard library again.
var releaseTool = shared(func() (string, error) {
	path := filepath.Join(scratch, "release")
	_, err := shell{dir: root}.try(`go build -C scripts/releaser -o "$1" .`, path)
	return path, err
})

// addRelease copies the clients of release 1.3.0 to the shell's directory.
func (s shell) addRelease(t *testing.T) {
	t.Helper()
	newProject(t).run(t, `git clone "$1" . && "$2" --clients-only 1.3.0 && cp dist/1.3.0/onced-* "$3"`, repository(t), releaseTool(t), s.dir)
}

var binary = shared(func() (string, error) { return testenv.Binary(scratch) })

// startNode starts a node that requires a token, and returns the environment variables for its clients.
func startNode(t *testing.T, binary, role string) []string {
	t.Helper()
	s := newProject(t)
	token, line, _ := strings.Cut(s.run(t, `"$1" token new --tenant default --role "$2" --name test`, binary, role), "\n")
	s.write(t, "tokens", line+"\n")
	c, err := harness.NewCluster(harness.ClusterOptions{Binary: binary, Dir: s.dir, Count: 1, Configure: func(n *harness.Node) {
		n.Settings["no_auth"], n.Settings["tokens_file"] = false, filepath.Join(s.dir, "tokens")
	}})
	must(t, err)
	t.Cleanup(func() { c.Kill() })
	must(t, c.Start())
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	must(t, c.WaitReady(ctx))
	return []string{"ONCED_NODES=" + c.URLs()[0], "ONCED_TOKEN=" + token}
}

// chargedOnce is the output of two runs of an example.
const chargedOnce = "charging the card\nch_1\nch_1"

// chargeTwice runs a command twice against a new node, and checks that only the first run charges.
func (s shell) chargeTwice(t *testing.T, binary, command string) {
	t.Helper()
	if got := s.with(startNode(t, binary, "client")...).run(t, command+"\n"+command); got != chargedOnce {
		t.Errorf("two runs of %s printed %q, want %q", command, got, chargedOnce)
	}
}

// runExample runs the example of a README, which is saved in the given file.
func (s shell) runExample(t *testing.T, readme, language, program, file string) {
	t.Helper()
	if got := codeBlock(t, readme, "text"); got != chargedOnce {
		t.Errorf("the README shows the output %q, want %q", got, chargedOnce)
	}
	s.write(t, file, codeBlock(t, readme, language))
	s.chargeTwice(t, binary(t), program+" "+file)
}

// codeBlock returns the first block of code in a language.
func codeBlock(t *testing.T, markdown, language string) string {
	t.Helper()
	_, rest, found := strings.Cut(markdown, "```"+language+"\n")
	if !found {
		t.Fatalf("no block of %s in:\n%s", language, markdown)
	}
	code, _, _ := strings.Cut(rest, "\n```")
	return code
}

// documented returns the commands under a heading of docs/install.md.
func documented(t *testing.T, heading string) string {
	t.Helper()
	_, rest, found := strings.Cut(read(t, root, "docs/install.md"), "# "+heading+"\n")
	if !found {
		t.Fatalf("docs/install.md has no heading %q", heading)
	}
	section, _, _ := strings.Cut(rest, "\n#")
	return codeBlock(t, section, "sh")
}

// documentedForClone returns the commands under a heading, with the URL of the test's repository in place of url.
func documentedForClone(t *testing.T, heading, url string) string {
	t.Helper()
	commands := documented(t, heading)
	if !strings.Contains(commands, url) {
		t.Fatalf("the commands under %q do not contain %s:\n%s", heading, url, commands)
	}
	return strings.ReplaceAll(commands, url, "file://"+repository(t))
}

// wantCopy checks that an installed file equals a file of the working tree.
func wantCopy(t *testing.T, installed, original string) {
	t.Helper()
	if read(t, installed) != read(t, root, original) {
		t.Errorf("%s differs from %s", installed, original)
	}
}

package repotest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// TestWorkflowsLeaveDockerAlone verifies that no env of a workflow configures Docker's client. GitHub's runner starts each
// step of a container job with docker exec, which gets these variables too.
func TestWorkflowsLeaveDockerAlone(t *testing.T) {
	files, err := filepath.Glob("../../.github/workflows/*")
	if len(files) == 0 {
		t.Fatalf("found no workflows (error: %v)", err)
	}
	key := regexp.MustCompile(`\b(DOCKER_\w+)["']?(:\s|=.*GITHUB_ENV)`)
	for _, file := range files {
		for _, m := range key.FindAllStringSubmatch(read(t, file), -1) {
			t.Errorf("%s also sets %s for the runner; export it inside run", file, m[1])
		}
	}
}

// TestPagesKeepLists verifies that a page that exports a list, such as PATH, also uses the reader's value.
func TestPagesKeepLists(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "git", "-C", "../..", "grep", "--untracked", "-w", "export", "--", "*.md").Output()
	if err != nil {
		t.Fatal(err)
	}
	list := regexp.MustCompile(`\b((?:PYTHON|NODE_|CLASS)?PATH|\w+_OPT(?:ION)?S|GO(?:PRIVATE|FLAGS|NO\w+)|(?i:no_proxy))=`)
	for line := range strings.Lines(string(out)) {
		for _, m := range list.FindAllStringSubmatch(line, -1) {
			if strings.Count(line, m[1]) == 1 {
				t.Errorf("the reader loses the value of %s in %s", m[1], line)
			}
		}
	}
}

func TestGoFromCloneKeepsSettings(t *testing.T) {
	testenv.Programs(t, "git", "sh")
	_, section, _ := strings.Cut(read(t, "../../docs/install.md"), "# Go from a clone\n")
	_, commands, _ := strings.Cut(section, "```sh\n")
	commands, _, _ = strings.Cut(commands, "```")
	const show = `go env GOPRIVATE; git ls-remote --get-url https://github.com/onced/onced; git config --default none shop.name`
	for _, c := range []struct{ before, private, name string }{
		{"", "", "none"},
		{"export GOPRIVATE='*.example.com,example.org'", "*.example.com,example.org", "none"},
		{"go env -w GOPRIVATE=example.com", "example.com", "none"},
		{"export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=shop.name GIT_CONFIG_VALUE_0=tea", "", "tea"},
	} {
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", c.before+"\n"+commands+show)
		cmd.Dir = t.TempDir()
		cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "GOENV=" + filepath.Join(cmd.Dir, "env")}
		out, err := cmd.CombinedOutput()
		want := c.private + ",github.com/onced/onced\nfile:///path/to/onced\n" + c.name + "\n"
		if err != nil || string(out) != want {
			t.Errorf("after %q, the settings are %q, want %q (error: %v)", c.before, out, want, err)
		}
	}
}

func read(t *testing.T, file string) string {
	t.Helper()
	content, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

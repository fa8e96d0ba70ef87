package repotest

import (
	"os/exec"
	"strings"
	"testing"
)

// TestNamedPages verifies that every full path of a page, in any file or comment, leads to an existing page and heading.
func TestNamedPages(t *testing.T) {
	t.Chdir("../..")
	const pattern = `docs/[A-Za-z0-9_/-]+\.md(#[A-Za-z0-9_-]+)?`
	out, err := exec.CommandContext(t.Context(), "git", "grep", "--untracked", "-z", "-I", "-oE", pattern).Output()
	if err != nil { // also if nothing matches
		t.Fatal(err)
	}
	for line := range strings.Lines(string(out)) {
		fields := strings.Split(strings.TrimSpace(line), "\x00") // Git's settings can add a line number.
		page, anchor, _ := strings.Cut(fields[len(fields)-1], "#")
		checkPage(t, fields[0], page, anchor)
	}
}

package repotest

import (
	"os/exec"
	"strings"
	"testing"
)

// releasedLinks lists the pages below docs that a release names in its messages, its deployment files, and the READMEs
// of its packages. A link is listed only for the first release that has it. Never remove one: if its subject moves,
// leave a heading that forwards the reader.
var releasedLinks = map[string]string{
	"0.2.0": `gateway.md gateway.md#lookups kubernetes.md operations.md#alerts operations.md#disk-and-memory
		operations.md#recover-from-a-lost-majority performance.md spec.md#82-settings`,
	"0.3.0": `alerts.md authorize.md backup.md backup.md#bring-back-lost-keys backup.md#recover-from-a-lost-majority
		changes.md changes.md#guards changes.md#import-the-missing-keys clients.md#which-cluster-a-caller-uses
		cluster.md#size-the-machines contracts.md encryption.md forms.md guards.md guards.md#what-a-guard-cannot-know
		install.md lookups.md members.md#move-nodes migrate.md recipes.md redis.md rotation.md
		rotation.md#if-a-step-is-wrong routes.md settings.md steps.md`,
	"1.0.0": `finish.md gateway.md#proxies-behind-the-gateway import.md#labels-and-guards import.md#postgresql
		middleware.md#warnings notifications.md payments.md recipes.md#django-transactions
		troubleshooting.md#a-named-operation-has-stopped`,
}

func TestReleasedLinks(t *testing.T) {
	t.Chdir("../..")
	for release, links := range releasedLinks {
		for link := range strings.FieldsSeq(links) {
			page, anchor, _ := strings.Cut(link, "#")
			checkPage(t, "onced "+release, "docs/"+page, anchor)
		}
	}
}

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

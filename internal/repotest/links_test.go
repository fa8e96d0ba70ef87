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
	"1.0.0": `authorize.md#what-the-endpoint-must-respond backup.md#schedule-backups changes.md#gaps
		changes.md#if-a-change-is-refused cluster.md#how-a-node-catches-up encryption.md#a-missing-or-wrong-key
		encryption.md#rotate-the-key erasure.md#when-the-bytes-leave-the-disk failures.md#a-disk-is-slow finish.md
		gateway.md#keys-of-the-issuer gateway.md#proxies-behind-the-gateway how-it-works.md#when-to-set-proof import.md
		import.md#labels-and-guards import.md#postgresql lookups.md#if-a-gateway-fails-for-good members.md#add-a-node
		members.md#replace-a-node middleware.md#results-of-once middleware.md#warnings monitoring.md#traces
		notifications.md payments.md recipes.md#django-transactions routes.md#fingerprints routes.md#large-responses
		tokens.md#after-a-restore troubleshooting.md#a-key-is-stuck troubleshooting.md#a-named-operation-has-stopped
		troubleshooting.md#a-node-does-not-start upgrade.md`,
	"1.1.0": `api.md authorize.md#keys-of-the-issuer clients.md cluster.md#add-a-node cluster.md#load-balancers
		cluster.md#move-nodes cluster.md#replace-a-node errors.md guards.md#declines guards.md#in-your-service
		install.md#clients install.md#java-from-a-clone lookups.md#pass-the-key-to-the-provider
		monitoring.md#notifications monitoring.md#rotate-the-secret once.md once.md#if-the-work-fails
		once.md#results payments.md#clients-without-keys payments.md#name-the-order
		payments.md#what-proof-changes quickstart.md rotation.md#a-missing-or-wrong-key
		rotation.md#rotate-the-key security.md#after-a-restore spec.md steps.md#named-operations
		troubleshooting.md#a-disk-is-slow troubleshooting.md#an-order-is-unconfirmed upgrade.md#from-010
		write-a-client.md`,
	"1.2.0": `backup.md#an-entry-cannot-be-applied cluster.md#several-services gateway.md#when-your-service-fails
		how-it-works.md#what-clients-do internals/vectors.md once.md#nested-calls performance.md#overload
		production.md#restart-your-service rollout.md#sell-without-a-majority troubleshooting.md#many-keys-are-stuck`,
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

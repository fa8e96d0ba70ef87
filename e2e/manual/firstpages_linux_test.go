//go:build e2e

package manual

import (
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

// TestFirstPagesPassVerify checks each gateway block of the pages under "Start here" in the index, and of the
// guide to payments. The only accepted warning is that a plain route has no lookup.
func TestFirstPagesPassVerify(t *testing.T) {
	t.Parallel()
	_, group, _ := strings.Cut(rig.ReadFile(t, rig.Root+"/docs/README.md"), "## Start here\n")
	group, _, _ = strings.Cut(group, "\n## ")
	found := 0
	for _, link := range regexp.MustCompile(`\]\((.*?)\)`).FindAllStringSubmatch(group+"](payments.md)", -1) {
		for _, block := range regexp.MustCompile("(?s)\n(gateway:\n.*?)```").FindAllStringSubmatch(rig.ReadFile(t, rig.Root+"/docs/"+link[1]), -1) {
			found++
			stdout, stderr, code := rig.Invoke(t, nil, "verify", "--config", rig.WriteFile(t, block[1]))
			wantCode, want := rig.ExitDone, "0 errors, 0 warnings"
			if !strings.Contains(block[1], "lookup:") {
				wantCode, want = rig.ExitDegraded, "(?s)it has no lookup.*0 errors, 1 warning"
			}
			if code != wantCode || !regexp.MustCompile(want).MatchString(stdout) {
				t.Errorf("%s: exit code %d\n%s%s", link[1], code, stdout, stderr)
			}
		}
	}
	if found < 5 {
		t.Errorf("found only %d configurations", found)
	}
}

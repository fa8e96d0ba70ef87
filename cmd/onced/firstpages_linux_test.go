package main

import (
	"regexp"
	"strings"
	"testing"
)

// TestFirstPagesPassVerify checks each gateway block of the pages under "Start here" in the index, and of the
// guide to payments. The only accepted warning is that a plain route has no lookup.
func TestFirstPagesPassVerify(t *testing.T) {
	t.Parallel()
	_, group, _ := strings.Cut(readFile(t, root+"/docs/README.md"), "## Start here\n")
	group, _, _ = strings.Cut(group, "\n## ")
	found := 0
	for _, link := range regexp.MustCompile(`\]\((.*?)\)`).FindAllStringSubmatch(group+"](payments.md)", -1) {
		for _, block := range regexp.MustCompile("(?s)\n(gateway:\n.*?)```").FindAllStringSubmatch(readFile(t, root+"/docs/"+link[1]), -1) {
			found++
			stdout, stderr, code := invoke(t, nil, "verify", "--config", writeFile(t, block[1]))
			wantCode, want := exitDone, "0 errors, 0 warnings"
			if !strings.Contains(block[1], "lookup:") {
				wantCode, want = exitDegraded, "(?s)it has no lookup.*0 errors, 1 warning"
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

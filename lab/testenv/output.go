package testenv

import (
	"strings"
	"testing"
)

// MatchOutput ends the test unless the output has the lines that a page of the manual shows, in their order.
// In those lines, ... stands for any text.
func MatchOutput(t testing.TB, output, shown string) {
	t.Helper()
	remaining := output
	for part := range strings.SplitSeq(strings.ReplaceAll(shown, "\n", "..."), "...") {
		var ok bool
		if _, remaining, ok = strings.Cut(remaining, strings.TrimSpace(part)); !ok {
			t.Fatalf("the output does not contain %q after the text before it:\n%s", part, output)
		}
	}
}

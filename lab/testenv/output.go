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
	for _, part := range strings.Split(strings.ReplaceAll(shown, "...", "\n"), "\n") {
		var ok bool
		if _, remaining, ok = strings.Cut(remaining, strings.TrimSpace(part)); !ok {
			t.Fatalf("the output does not contain %q after the text before it:\n%s", part, output)
		}
	}
}

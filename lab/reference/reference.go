// Package reference keeps the generated parts of the manual equal to their definitions.
//
// A page encloses such a part in two comments, each on its own line:
//
//	<!-- generated: NAME -->
//	<!-- end -->
//
// The package that owns the definitions has a test named TestReference, which renders them as Markdown and calls
// [Check]. scripts/reference runs these tests so that they rewrite the pages.
package reference

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// Check fails the test unless the part of the page with the name contains text. If ONCED_WRITE_REFERENCE is set, it
// writes text there instead.
func Check(t testing.TB, page, name, text string) {
	t.Helper()
	content, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	start, end := "<!-- generated: "+name+" -->\n", "<!-- end -->\n"
	before, rest, _ := strings.Cut(string(content), start)
	old, after, ok := strings.Cut(rest, end)
	if !ok {
		t.Fatalf("%s has no part between the lines %q and %q", page, start, end)
	}
	text = "\n" + strings.TrimSpace(text) + "\n\n"
	switch {
	case old == text:
	case os.Getenv("ONCED_WRITE_REFERENCE") == "":
		t.Errorf("the part %q of %s is stale; run scripts/reference (-page +definitions):\n%s", name, page, cmp.Diff(old, text))
	default:
		if err := os.WriteFile(page, []byte(before+start+text+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// Table returns a Markdown table whose first row is the header. Cells are Markdown, and can contain any white space and
// vertical bars.
func Table(rows [][]string) string {
	var table strings.Builder
	for i, row := range rows {
		for _, cell := range row {
			fmt.Fprintf(&table, "| %s ", strings.ReplaceAll(strings.Join(strings.Fields(cell), " "), "|", `\|`))
		}
		table.WriteString("|\n")
		if i == 0 {
			table.WriteString(strings.Repeat("|---", len(row)) + "|\n")
		}
	}
	return table.String()
}

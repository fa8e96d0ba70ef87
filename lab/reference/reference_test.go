package reference

import (
	"os"
	"path/filepath"
	"testing"
)

// recorder notes a failure instead of failing the test.
type recorder struct {
	testing.TB
	failed bool
}

func (r *recorder) Errorf(string, ...any) { r.failed = true }

func TestCheck(t *testing.T) {
	const other = "# Page\n<!-- generated: a -->\n\nother\n\n<!-- end -->\n<!-- generated: b -->\n"
	const stale = other + "old\n<!-- end -->\nrest\n"
	const fresh = other + "\n| Name | Use |\n|---|---|\n| `a\\|b` | two lines |\n\n<!-- end -->\nrest\n"
	for _, c := range []struct {
		name, write, before, after string
		fails                      bool
	}{
		{"fresh", "", fresh, fresh, false},
		{"stale", "", stale, stale, true},
		{"rewritten", "1", stale, fresh, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("ONCED_WRITE_REFERENCE", c.write)
			page := filepath.Join(t.TempDir(), "page.md")
			if err := os.WriteFile(page, []byte(c.before), 0o600); err != nil {
				t.Fatal(err)
			}
			r := &recorder{TB: t}
			Check(r, page, "b", Table([][]string{{"Name", "Use"}, {"`a|b`", "two\nlines"}}))
			if got, _ := os.ReadFile(page); r.failed != c.fails || string(got) != c.after {
				t.Errorf("failed: %v, page:\n%s", r.failed, got)
			}
		})
	}
}

package releases

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestName(t *testing.T) {
	for _, tc := range []struct {
		reported string
		level    uint32
		want     string
	}{
		{"v0.0.0-20261225095538-fafb2f43f766", 3, "v0.2.0"},
		{"v0.0.0-20261228115826-8b493518c81c", 8, "v0.3.0"},
		{"(devel)", 3, "v0.2.0"},
		{"v0.3.0", 8, "v0.3.0"},
		{"v1.0.0", 8, "v0.3.0 (built as v1.0.0)"},
		{"v0.0.0-20261228115826-8b493518c81c+dirty", 8, "v0.0.0-20261228115826-8b493518c81c+dirty"},
		{"v0.0.0-20261228120000-0123456789ab", 8, "v0.0.0-20261228120000-0123456789ab"},
		{"(devel)", 7, "(devel)"},
		{"v1.0.0", 10, "v1.0.0"},
		{"", 8, ""},
	} {
		if got := Name(tc.reported, tc.level); got != tc.want {
			t.Errorf("Name(%q, %d) = %q, want %q", tc.reported, tc.level, got, tc.want)
		}
	}
}

// TestVersionsAgree checks the files that repeat the version, because their readers cannot get it from Go.
func TestVersionsAgree(t *testing.T) {
	t.Chdir("../..")
	want := strings.TrimPrefix(Current, "v")
	for file, pattern := range map[string]string{
		"package.json":                  `"version": "(.*)"`,
		"clients/node/package.json":     `"version": "(.*)"`,
		"clients/python/pyproject.toml": `\nversion = "(.*)"`,
		"CHANGELOG.md":                  `\n## (\d\S*)`,
	} {
		content, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if m := regexp.MustCompile(pattern).FindStringSubmatch(string(content)); m == nil || m[1] != want {
			t.Errorf("%s has the version %q, want %s", file, m, want)
		}
	}
}

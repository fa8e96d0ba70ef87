package admin

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestIsTooOld(t *testing.T) {
	for _, tc := range []struct {
		version string
		level   uint32
		want    bool
	}{
		{"v1.1.0", 11, true},
		{"v1.2.0", 12, true},
		{Version, 8, true}, // 0.3.0 reports the version that it was built as.
		{"v" + OldestRelease, MinLevel, false},
		{Version, MinLevel, false},
		{"v1.20.0", 13, false},
	} {
		if got := IsTooOld(tc.version, tc.level); got != tc.want {
			t.Errorf("IsTooOld(%q, %d) = %t, want %t", tc.version, tc.level, got, tc.want)
		}
	}
}

// TestVersionsAgree checks the files that repeat the version, because their readers cannot get it from Go.
func TestVersionsAgree(t *testing.T) {
	t.Chdir("../..")
	for file, pattern := range map[string]string{
		"package.json":                  `"version": "(.*)"`,
		"clients/node/package.json":     `"version": "(.*)"`,
		"clients/python/pyproject.toml": `\nversion = "(.*)"`,
		"clients/java/pom.xml":          `<revision>(.*)<`,
		"examples/spring/pom.xml":       `<onced.version>(.*)<`,
		"clients/java/README.md":        `io.github.onced:onced:([\w.-]+)`,
		"CHANGELOG.md":                  `\n## (\d\S*)`,
	} {
		want := strings.TrimPrefix(Version, "v")
		if strings.HasSuffix(file, ".toml") {
			want = strings.Replace(want, "-dev", ".dev0", 1) // PEP 440
		} else if strings.Contains(file, "/java/") || strings.HasSuffix(file, "/pom.xml") {
			want = strings.Replace(want, "-dev", "-SNAPSHOT", 1)
		}
		content, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if m := regexp.MustCompile(pattern).FindStringSubmatch(string(content)); m == nil || m[1] != want {
			t.Errorf("%s has the version %q, want %s", file, m, want)
		}
	}
}

// TestCurrentIsNotReleased keeps later commits from calling themselves a release. A recording always follows the commit of
// its release, and the table in docs/upgrade.md has the version for that commit.
func TestCurrentIsNotReleased(t *testing.T) {
	t.Chdir("../..")
	page, err := os.ReadFile("docs/upgrade.md")
	if err != nil {
		t.Fatal(err)
	}
	recordings, err := filepath.Glob("e2e/releases/testdata/*.tar.zst")
	if len(recordings) == 0 {
		t.Fatalf("found no recordings (error: %v)", err)
	}
	for _, file := range recordings {
		commit := strings.TrimSuffix(filepath.Base(file), ".tar.zst")
		row := regexp.MustCompile(`\n\| (\S+) \|.*` + commit).FindSubmatch(page)
		if row == nil {
			t.Errorf("docs/upgrade.md does not list the release with the commit %s", commit)
		} else if "v"+string(row[1]) == Version {
			t.Errorf("%s is the release with the commit %s; set Current to the next version with the suffix -dev", Version, commit)
		}
	}
}

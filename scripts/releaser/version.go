package main

import (
	"fmt"
	"regexp"
	"strings"
)

// version is a semantic version without a leading v.
type version string

// versionPattern allows only the prereleases that dpkg, rpm, npm, and pip all sort in the same order.
var versionPattern = regexp.MustCompile(strings.ReplaceAll(`^N\.N\.N(-(alpha|beta|rc)\.N)?$`, "N", `(0|[1-9]\d*)`))

func parseVersion(text string) (version, error) {
	v := strings.TrimPrefix(text, "v")
	if !versionPattern.MatchString(v) {
		return "", fmt.Errorf("invalid version %q; expected one like 1.2.3, 1.2.3-alpha.1, 1.2.3-beta.1, or 1.2.3-rc.1", text)
	}
	return version(v), nil
}

// python returns the version in the form of PEP 440.
func (v version) python() string {
	return strings.NewReplacer("-alpha.", "a", "-beta.", "b", "-rc.", "rc").Replace(string(v))
}

package main

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// The tests of the finished files are in e2e/install.

func TestVersions(t *testing.T) {
	for text, want := range map[string]string{"v1.20.0": "1.20.0", "0.1.0-alpha.2": "0.1.0a2", "1.0.0-beta.1": "1.0.0b1", "1.0.0-rc.10": "1.0.0rc10"} {
		if v, err := parseVersion(text); err != nil || v.python() != want {
			t.Errorf("%s: got %q, %v, want %q", text, v.python(), err, want)
		}
	}
	for _, text := range []string{"", "1.2", "01.2.3", "1.2.3-dev", "1.2.3-rc1", "1.2.3+build", "../1.2.3"} {
		if _, err := parseVersion(text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func TestChangesOf(t *testing.T) {
	const changelog = "# Changelog\n\n## Unreleased\n\n- new\n\n## [1.0.10] - 2026-12-01\n\n### Fixed\n- ten\n\n## 1.0.1\n\n- one\n\n## 1.0.0\n"
	for v, want := range map[version]string{"1.1.0": "- new", "1.0.10": "### Fixed\n- ten", "1.0.1": "- one", "1.0.0": ""} {
		if got, err := changesOf(changelog, v); got != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v, want %q", v, got, err, want)
		}
	}
	if got, err := changesOf("# Changelog\n\n## 1.0.0\n\n- one\n\n## 0.3.0\n\n- three\n", "1.0.0-rc.1"); got != "- one" || err != nil {
		t.Errorf("a prerelease: got %q, %v, want the newest section", got, err)
	}
}

func TestJavaTools(t *testing.T) {
	for java, want := range map[string]string{"25.0.3": "Maven 3.10.3 on JDK 25.0.3", "25": "Maven 3.10.3 on JDK 25", "17.0.15": "", "1.8.0_402": "", "": ""} {
		got := parseJavaTools("\x1b[1mApache Maven 3.10.3\x1b[m\nJava version: " + java + ", vendor: Debian")
		if got != want {
			t.Errorf("Java %s: got %q, want %q", java, got, want)
		}
	}
	t.Setenv("PATH", "")
	var r release
	r.findJavaTools(t.Context())
	if err := r.writeJar(t.Context()); err != nil {
		t.Errorf("without Maven, the release must go on: %v", err)
	}
}

// TestInstanceTemplate lists all settings that name onced, so that an instance cannot share a new path by accident.
func TestInstanceTemplate(t *testing.T) {
	for service, want := range map[string][]string{
		"onced": {
			"Description=onced node %i",
			"User=onced-%i",
			"ExecStart=/usr/bin/onced serve --config /etc/onced-%i/onced.yaml",
			"EnvironmentFile=-/etc/onced-%i/onced.env",
			"ReadWritePaths=-/var/backups/onced-%i",
			"StateDirectory=onced-%i",
		},
		"onced-gateway": {
			"Description=onced gateway %i",
			"After=network-online.target onced.service onced@%i.service",
			"User=onced-gateway-%i",
			"ExecStart=/usr/bin/onced gateway --config /etc/onced-%i/gateway.yaml",
			"EnvironmentFile=-/etc/onced-%i/gateway.env",
			"StateDirectory=onced-gateway-%i",
		},
	} {
		unit, err := os.ReadFile("../../deploy/" + service + ".service")
		if err != nil {
			t.Fatal(err)
		}
		got := slices.DeleteFunc(strings.Split(instanceTemplate(string(unit)), "\n"), func(line string) bool {
			return strings.HasPrefix(line, "#") || !strings.Contains(line, "onced")
		})
		if !slices.Equal(got, want) {
			t.Errorf("%s:\ngot  %q\nwant %q", service, got, want)
		}
	}
}

package main

import (
	"strings"
	"testing"
)

func TestRememberedFlags(t *testing.T) {
	for args, want := range map[string]string{
		"--only backup": `unknown step "backup"`,
		"--warm-up 0":   "must be positive",
		"--duration 2h": "at most 1h",
	} {
		if _, err := parseRemembered(strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}

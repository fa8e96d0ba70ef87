package main

import (
	"strings"
	"testing"
)

func TestAppsRejectsInvalidArguments(t *testing.T) {
	for args, want := range map[string]string{
		"flask":                              "select applications with --only",
		"--only flask,rails":                 `unknown application "rails"`,
		"--runs 0":                           "at least 1",
		"--nodes 0":                          "at least 1",
		"--warm-up -1":                       "must not be negative",
		"--duration 1ms":                     "at least 100ms",
		"--memory 10":                        "select express, fastapi, or flask",
		"--memory 10 --baseline-commit HEAD": "either",
		"--baseline-commit no-such-commit":   `clients of commit "no-such-commit"`,
		"--baseline-commit --list":           `clients of commit "--list"`,
	} {
		if err := runApps(t.Context(), strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", args, err, want)
		}
	}
}

package main

import (
	"strings"
	"testing"
)

func TestOverloadRejectsInvalidArguments(t *testing.T) {
	for args, want := range map[string]string{
		"api":                              "select entries with --only",
		"--only api,redis":                 `unknown entry "redis"`,
		"--factors 1.5,NaN":                `"NaN" is not a positive number`,
		"--connections 0":                  "at least 1",
		"--peak -1":                        "must not be negative",
		"--duration 1ms":                   "at least 1s",
		"--baseline a --baseline-commit b": "either",
		"--baseline-commit no-such-commit": `reading commit "no-such-commit"`,
	} {
		if err := runOverload(t.Context(), strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", args, err, want)
		}
	}
}

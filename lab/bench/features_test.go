package main

import (
	"strings"
	"testing"
)

func TestFeaturesRejectsInvalidArguments(t *testing.T) {
	for args, want := range map[string]string{
		"flask":                  "select features with --only",
		"--only rails":           `no feature matches "rails"`,
		"--only flask --targets": `no feature matches "flask"`,
		"--only (":               "missing closing )",
		"--runs 0":               "at least 1",
		"--duration 1ms":         "at least 100ms",
	} {
		if _, err := parseFeatures(strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", args, err, want)
		}
	}
}

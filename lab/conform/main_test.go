package main

import (
	"io"
	"os"
	"regexp"
	"strings"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestRulesAreHeadings(t *testing.T) {
	page, err := os.ReadFile("../../docs/write-a-client.md")
	must(t, err)
	for _, heading := range headings {
		if !strings.Contains(string(page), "# "+heading+"\n") {
			t.Errorf("the page has no heading %q", heading)
		}
	}
}

func TestConcurrentScenariosNeedTheirFlag(t *testing.T) {
	err := new(lab).test(t.Context(), regexp.MustCompile("^concurrent"), io.Discard)
	if err == nil || !strings.Contains(err.Error(), "need -concurrent") {
		t.Errorf("got %v, want an error that names the flag", err)
	}
}

package main

import (
	"slices"
	"strings"
	"testing"
)

func TestMonthFlags(t *testing.T) {
	if c, err := parseMonth([]string{"--only", "copy,size"}); err != nil || !slices.Equal(c.Steps, []string{"size", "copy"}) {
		t.Errorf("got %+v, %v, want the steps in their usual order", c, err)
	}
	for args, want := range map[string]string{
		"--only speed": `unknown step "speed"`, "--keys 10": "at least 10000", "--rate 0": "must be positive", "start": "unexpected argument",
	} {
		if _, err := parseMonth(strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}

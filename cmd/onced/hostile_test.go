package main

import (
	"testing"

	"github.com/onced/onced/cmd/onced/internal/cli"
)

func TestShellComment(t *testing.T) {
	for text, want := range map[string]string{
		"unknown, POST /charge": "# unknown, POST /charge", "unknown, a; date": "# 'unknown, a; date'", "a\nb": `# '"a'\\'nb"'`,
	} {
		if got := cli.ShellComment(text); got != want {
			t.Errorf("%q is %s, want %s", text, got, want)
		}
	}
}

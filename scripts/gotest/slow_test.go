//go:build slow

package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const sample = `package sample

import (
	"os"
	"testing"
)

func TestPass(t *testing.T) { t.Log("noise") }

func TestSkip(t *testing.T) {
	t.Run("sub", func(t *testing.T) {
		t.Parallel()
		t.Log("not in this run: an earlier message")
		t.Skip("first line\nsecond line")
	})
	t.Run("silent", func(t *testing.T) { t.SkipNow() })
}

func TestFail(t *testing.T) { t.Error("wrong result") }

func TestExit(t *testing.T) {
	t.Log("last words")
	os.Exit(3)
}
`

// TestFilter filters the output of the real go test, so that a change to its format is noticed.
func TestFilter(t *testing.T) {
	for _, c := range []struct {
		name, source, run string
		verbose           bool
		want, skips, err  string
	}{
		{name: "pass", source: sample, run: "Pass", want: "ok  \tsample"},
		{name: "verbose", source: sample, run: "Pass", verbose: true, want: "noise"},
		{name: "skip", source: sample, run: "Skip", want: "ok  \tsample",
			skips: "sample.TestSkip/silent\t\nsample.TestSkip/sub\tfirst line second line\n"},
		{name: "failure", source: sample, run: "Pass|Fail", want: "wrong result", err: "has failed"},
		{name: "unfinished test", source: sample, run: "Pass|Exit", want: "last words", err: "has failed"},
		{name: "renamed test", source: sample, run: "Renamed", err: "no tests to run"},
		{name: "compiler error", source: sample + "var _ = missing", run: "Pass", want: "undefined: missing", err: "has failed"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			for name, text := range map[string]string{"go.mod": "module sample\n", "sample_test.go": c.source} {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			events, err := exec.Command("go", "test", "-C", dir, "-json", "-vet=off", "-run", c.run).Output()
			if len(events) == 0 {
				t.Fatalf("go test printed nothing: %v", err)
			}
			var out strings.Builder
			err = filter(bytes.NewReader(events), &out, lists(dir), c.verbose)
			if (err != nil) != (c.err != "") || err != nil && !strings.Contains(err.Error(), c.err) {
				t.Errorf("got the error %v, want %q", err, c.err)
			}
			if got := out.String(); !strings.Contains(got, c.want) || !c.verbose && strings.Contains(got, "noise") {
				t.Errorf("got the output %q, want %q, and nothing from tests that passed", got, c.want)
			}
			if skips, _ := os.ReadFile(filepath.Join(dir, "skips")); string(skips) != c.skips {
				t.Errorf("got the skips %q, want %q", skips, c.skips)
			}
		})
	}
}

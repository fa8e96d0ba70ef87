//go:build slow && unix

// Package scripts tests scripts/test, in a copy whose checks are replaced.
package scripts

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// checkout copies the scripts into a new directory.
func checkout(t *testing.T) string {
	t.Helper()
	testenv.Programs(t, "bash", "git")
	dir := t.TempDir()
	if err := os.CopyFS(filepath.Join(dir, "scripts"), os.DirFS(".")); err != nil {
		t.Fatal(err)
	}
	return dir
}

// run runs scripts/test with one check, which has the given body.
func run(t *testing.T, dir, ci, body string) (output string, ok bool) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, "scripts/lib/checks.sh"), []byte("check_vet() {\n"+body+"\n}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("bash", filepath.Join(dir, "scripts/test"), "vet")
	cmd.Env = append(os.Environ(), "ONCED_CI="+ci)
	out, err := cmd.CombinedOutput()
	return string(out), err == nil
}

func TestResults(t *testing.T) {
	const (
		passed   = "1 passed, 0 failed, 0 skipped"
		failed   = "0 passed, 1 failed, 0 skipped"
		skipped  = "0 passed, 0 failed, 1 skipped"
		partial  = "1 passed, 0 failed, 1 skipped"
		rejected = "0 passed, 1 failed, 1 skipped"
	)
	for _, c := range []struct{ name, body, shown, local, ci string }{
		{"success", "true", "ok", passed, passed},
		{"failure", "echo broken; false", "broken", failed, failed},
		{"failure of a part", "start_part ls nothing; start_part true; wait_parts", "nothing", failed, failed},
		{"exit code of a skip without a reason", "return 77", "FAILED", failed, failed},
		{"missing program", "need no-such-program its-package", "install the package its-package", skipped, rejected},
		{"skipped test", "skip_part TestA 'no disk'", "TestA: no disk", partial, rejected},
		{"failure beside a skip", "skip_part TestA 'no disk'; false", "FAILED", rejected, rejected},
		{"slow tests", `printf '9\ta.TestA\n70\tb.TestB\n' >"$scratch/times"`, "70s  b.TestB\n     9s  a.TestA", passed, passed},
		{"test of another check", "skip_part TestA 'not in this run: long'", "ok", passed, passed},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := checkout(t)
			for ci, want := range map[string]string{"": c.local, "1": c.ci} {
				output, ok := run(t, dir, ci, c.body)
				if !strings.HasSuffix(output, "\n"+want+"\n") || !strings.Contains(output, c.shown) || ok != strings.Contains(want, "0 failed") {
					t.Errorf("ONCED_CI=%s: want %q and %q; success is %t, and the output is:\n%s", ci, c.shown, want, ok, output)
				}
			}
		})
	}
}

// TestQuickChecks verifies that a run without arguments installs no packages, keeps its exit code, and ends with what it
// left out.
func TestQuickChecks(t *testing.T) {
	dir := checkout(t)
	for quick, counts := range map[string]string{"true": "3 passed, 0 failed", "false": "2 passed, 1 failed"} {
		checks := "check_format() { :; }; check_vet() { :; }; check_quick() { " + quick + "; }"
		if err := os.WriteFile(filepath.Join(dir, "scripts/lib/checks.sh"), []byte(checks), 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := exec.Command("bash", filepath.Join(dir, "scripts/test")).CombinedOutput()
		ran, leftOut, _ := strings.Cut(string(out), "Left out:")
		if (err == nil) != (quick == "true") || !strings.Contains(ran, counts) || strings.Contains(ran, "[setup]") ||
			!strings.Contains(leftOut, "e2e") || !strings.Contains(leftOut, "fuzz") || strings.Contains(leftOut, "format") {
			t.Errorf("want %q; the error is %v, and the output is:\n%s", counts, err, out)
		}
	}
}

// TestSchedule verifies that untimed checks share the machine in pairs, and that a timed check has it alone.
func TestSchedule(t *testing.T) {
	dir := checkout(t)
	// Opening the pipe waits for the other end, so format and vet pass only if they run at the same time.
	checks := `
		logged() { echo "+$1" >>log; "${@:2}"; echo "-$1" >>log; }
		check_format() { logged untimed eval 'echo >pipe'; }
		check_vet() { logged untimed cat pipe; }
		check_manifests() { logged untimed ls; }
		check_quick() { logged timed ls; }
		check_chaos() { logged timed ls; }`
	err := errors.Join(os.WriteFile(filepath.Join(dir, "scripts/lib/checks.sh"), []byte(checks), 0o600), syscall.Mkfifo(filepath.Join(dir, "pipe"), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", filepath.Join(dir, "scripts/test"), "chaos", "quick", "manifests", "vet", "format")
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	log, _ := os.ReadFile(filepath.Join(dir, "log"))
	if !regexp.MustCompile(`^(\+untimed\n){2}-untimed\n(.untimed\n){3}(\+timed\n-timed\n){2}$`).Match(log) {
		t.Errorf("the checks started and ended in this order:\n%s", log)
	}
}

// TestTimings verifies that each run keeps its own file, also if it fails.
func TestTimings(t *testing.T) {
	dir := checkout(t)
	for _, end := range []string{"true", "false"} {
		run(t, dir, "", `printf '9\ta.TestA\n' >"$scratch/times"; `+end)
	}
	files, _ := filepath.Glob(filepath.Join(dir, ".timings/*.tsv"))
	var results []string
	for _, file := range files {
		text, _ := os.ReadFile(file)
		m := regexp.MustCompile(`^check\t.*\nvet\t\t\d+\t\d+\t(\w+)\nvet\ta.TestA\t9\t\t\n$`).FindSubmatch(text)
		if m == nil {
			t.Fatalf("%s contains %q", file, text)
		}
		results = append(results, string(m[1]))
	}
	if slices.Sort(results); !slices.Equal(results, []string{"FAILED", "ok"}) {
		t.Errorf("the files have the results %q", results)
	}
}

// TestInstallOnce verifies that packages are installed again only after a change or an interruption.
func TestInstallOnce(t *testing.T) {
	output, ok := run(t, checkout(t), "", `
		install() { printf '%s ' "$1" >>"$root/log"; [[ ! -e leftover ]] && : >leftover; }
		interrupted() { install "$1"; exit 1; }
		install_once "$packages/a" old install first &&
			install_once "$packages/a" old install unchanged &&
			install_once "$packages/a" new install changed &&
			! install_once "$packages/a" old interrupted interrupted &&
			install_once "$packages/a" old install resumed &&
			cat log && [[ $(<log) == 'first changed interrupted resumed ' ]]`)
	if !ok {
		t.Error(output)
	}
}

// TestVerdicts runs real packages through scripts/test. An inconclusive test must block the run, and hide no failure.
func TestVerdicts(t *testing.T) {
	const (
		missed       = `testenv.Inconclusive(t, "no kill has hit");`
		inconclusive = "  vet: a.TestIt: no kill has hit\n"
	)
	dir := checkout(t)
	verdict, err := os.ReadFile("../lab/testenv/verdict.go")
	if err != nil {
		t.Fatal(err)
	}
	write := func(name, text string) {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	write("testenv/verdict.go", string(verdict))
	write("go.mod", "module sample\ngo 1.27\n")
	for _, c := range []struct {
		name, a, b, flags, shown string
		code                     int
	}{
		{name: "pass", shown: "1 passed, 0 failed, 0 skipped\n"},
		{name: "nothing ran", a: "t.Skip(`no browser`)", b: "t.SkipNow()", shown: "0 passed, 0 failed, 2 skipped\n"},
		{name: "missed precondition", a: missed, shown: inconclusive, code: 75},
		{name: "violation afterward", a: missed + `t.Error("charged twice")`, shown: "charged twice", code: 1},
		{name: "violation in another package", a: missed, b: `t.Error("charged twice")`, shown: "charged twice", code: 1},
		{name: "compiler error in another package", a: missed, b: "missing()", shown: "undefined: missing", code: 1},
		{name: "timeout", a: missed + "select {}", flags: "-timeout=1s", shown: "test timed out", code: 1},
	} {
		for name, body := range map[string]string{"a": c.a, "b": c.b} {
			write(name+"/it_test.go", `package it; import ("testing"; "sample/testenv")
				func TestMain(m *testing.M) { testenv.RunWithVerdict(m, nil) }
				func TestIt(t *testing.T) { `+body+` }`)
		}
		write("scripts/lib/checks.sh", "check_vet() { row='vet ci untimed - - "+c.flags+" ./a ./b'; run_suite; }")
		cmd := exec.Command("bash", filepath.Join(dir, "scripts/test"), "vet")
		cmd.Env = append(os.Environ(), "ONCED_CI=")
		out, _ := cmd.CombinedOutput()
		if code := cmd.ProcessState.ExitCode(); code != c.code || !strings.Contains(string(out), c.shown) {
			t.Errorf("%s: want the exit code %d and %q, got %d and:\n%s", c.name, c.code, c.shown, code, out)
		}
	}
}

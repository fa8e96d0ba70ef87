//go:build slow && unix

package scripts

import (
	"os/exec"
	"strings"
	"testing"
)

// inRepository runs a script in a new Git repository that contains the scripts.
func inRepository(t *testing.T, script string) (output string, ok bool) {
	t.Helper()
	cmd := exec.Command("bash", "-ec", "unset GIT_DIR GIT_WORK_TREE GIT_INDEX_FILE; git init --quiet\n"+script)
	cmd.Dir = checkout(t)
	out, err := cmd.CombinedOutput()
	return string(out), err == nil
}

// withChecks defines the real checks, without their need for a compiler.
const withChecks = `root=$PWD scratch=$PWD
	for file in tools plan suites checks; do source scripts/lib/$file.sh; done
	can_compile_c() { :; }
`

// TestRaceOfAnyProcessFails covers gateways and commands, whose logs the tests do not search.
func TestRaceOfAnyProcessFails(t *testing.T) {
	for tests, passes := range map[string]bool{
		`[[ -n $ONCED_E2E_RACE ]]`: true,
		`false`:                    false,
		`eval "$GORACE"; echo 'DATA RACE' >"$log_path.7"`: false,
	} {
		output, ok := inRepository(t, withChecks+"run_tests() { "+tests+"; }; check_racenodes")
		if ok != passes || strings.Contains(output, "DATA RACE") != strings.Contains(tests, "DATA RACE") {
			t.Errorf("%s: success is %t, and the output is:\n%s", tests, ok, output)
		}
	}
}

func TestReleasedVersionKeepsItsCommit(t *testing.T) {
	const prepare = `commit() { git -c user.name=test -c user.email=test@example.com commit -q --no-gpg-sign --allow-empty -m test; }
		commit
		mkdir docs
		printf '| %s | 11 | \x60%.7s\x60 | |\n' 1.1.0 "$(git rev-parse HEAD)" 1.0.0 0000000 >docs/upgrade.md
		go() { exit 0; } # ends the script where it would begin to build
		export -f go
	`
	for _, c := range []struct {
		script, shown string
		builds        bool
	}{
		{"scripts/release 1.1.0", "Compiling", true},
		{"commit; scripts/release 1.1.0", "git checkout", false},
		{"commit; scripts/release --clients-only v1.1.0", "git checkout", false},
		{"commit; scripts/release 1.2.0-alpha.1", "Compiling", true},
		{"scripts/release 1.0.0", "lacks", true},
		{"scripts/release", "Compiling", true},
	} {
		if output, ok := inRepository(t, prepare+c.script); ok != c.builds || !strings.Contains(output, c.shown) {
			t.Errorf("%s: want %q; success is %t, and the output is:\n%s", c.script, c.shown, ok, output)
		}
	}
}

func TestReleaseSelectsGo(t *testing.T) {
	const prepare = `mkdir docs
		touch docs/upgrade.md
		go() { echo "built with $GOTOOLCHAIN"; exit 0; }
		export -f go
	`
	for script, want := range map[string]string{
		"GOTOOLCHAIN=local scripts/release 2.0.0":                "go1.",
		"unset GOTOOLCHAIN; scripts/release 2.0.0":               "go1.",
		"GOTOOLCHAIN=go1.99.0 scripts/release 2.0.0":             "go1.99.0",
		"GOTOOLCHAIN=local scripts/release --clients-only 2.0.0": "local",
	} {
		if output, ok := inRepository(t, prepare+script); !ok || !strings.Contains(output, "built with "+want) {
			t.Errorf("%s: want %q; the output is:\n%s", script, want, output)
		}
	}
}

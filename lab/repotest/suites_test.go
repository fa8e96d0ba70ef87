package repotest

import (
	"go/build"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// printRuns prints a line for each go test that the table of checks leads to: the check, the directory, and the arguments.
const printRuns = `
	source scripts/lib/plan.sh
	source scripts/lib/suites.sh
	enter_module() { cd "$1"; }
	go() { :; }
	compile() { :; }
	go_test() { echo "$check $PWD $*"; }
	while read -r check set _ _ tags arguments; do
		[[ -z $arguments ]] || run_tests "$set" "$tags" $arguments
	done <<<"$check_table"`

// ownRuns are those of the checks that call go test themselves. Unit also runs the tests of quick, so no set has both.
var ownRuns = []testRun{
	{check: "unit", dirs: []string{"..."}, tags: []string{"slow"}},
	{check: "bench", dirs: []string{"lab/bench/..."}},
	{check: "release", dirs: []string{"scripts/releaser"}},
}

// testRun is one call of go test.
type testRun struct {
	check      string
	dirs, tags []string
	pattern    string
}

// TestEachTestHasOneCheck fails if a build tag or a new directory drops a test in silence, or if two checks repeat a test.
func TestEachTestHasOneCheck(t *testing.T) {
	testenv.Programs(t, "bash", "git")
	t.Chdir(root)
	runs := append(runsOfTable(t), ownRuns...)
	declaration := regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Example)\w*)\((?:\w+ \*testing\.[TF])?\)`)
	files := output(t, "git", "grep", "--untracked", "-l", "", "--", "*_test.go", ":!*/testdata/*")
	for _, file := range strings.Fields(files) {
		source := regexp.MustCompile("(?s)= `.*?`").ReplaceAllString(read(t, file), "") // without sample programs
		for _, m := range declaration.FindAllStringSubmatch(source, -1) {
			var checks []string
			for _, r := range runs {
				if r.includes(t, file, m[1]) {
					checks = append(checks, r.check)
				}
			}
			slices.Sort(checks)
			checks = slices.Compact(checks)
			switch {
			case len(checks) == 0:
				t.Errorf("no check runs %s in %s; correct its build tags, or add its directory to a row of scripts/lib/plan.sh", m[1], file)
			case len(checks) > 1 && !slices.Equal(checks, []string{"quick", "unit"}):
				t.Errorf("the checks %q all run %s in %s; see scripts/lib/plan.sh", checks, m[1], file)
			}
		}
	}
}

func runsOfTable(t *testing.T) (runs []testRun) {
	top := strings.TrimSpace(output(t, "bash", "-c", "echo $PWD"))
	for line := range strings.Lines(strings.ReplaceAll(output(t, "bash", "-c", printRuns), top, ".")) {
		words := strings.Fields(line)
		r := testRun{check: words[0]}
		for i := 2; i < len(words); i++ {
			switch {
			case words[i] == "-tags":
				r.tags = strings.Split(words[i+1], ",")
			case words[i] == "-run":
				r.pattern = words[i+1]
			case strings.HasPrefix(words[i], "."):
				r.dirs = append(r.dirs, filepath.Join(words[1], words[i]))
			}
		}
		runs = append(runs, r)
	}
	return runs
}

// includes reports whether go test would run the test on Linux.
func (r testRun) includes(t *testing.T, file, test string) bool {
	dir, name := filepath.Split(file)
	if !slices.ContainsFunc(r.dirs, func(pattern string) bool { return matchesDirectory(pattern, filepath.Clean(dir)) }) {
		return false
	}
	linux := build.Context{GOOS: "linux", GOARCH: "amd64", Compiler: "gc", BuildTags: r.tags}
	isCompiled, err := linux.MatchFile(dir, name)
	if err != nil {
		t.Fatal(err)
	}
	return isCompiled && regexp.MustCompile(r.pattern).MatchString(test)
}

// matchesDirectory is like a pattern of go test, in which ... does not lead into other modules.
func matchesDirectory(pattern, dir string) bool {
	if filepath.Base(pattern) != "..." {
		return pattern == dir
	}
	for {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir == filepath.Dir(pattern)
		}
		dir = filepath.Dir(dir)
	}
}

func output(t *testing.T, command ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), command[0], command[1:]...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", command[0], err, out)
	}
	return string(out)
}

//go:build e2e

// Package differential verifies that this code and a release apply random logs in the same way.
//
// The test compiles its own files in the release's source, so they can use only what that release exports. Both programs
// generate a log from each seed, apply it to a real store, and write a transcript of the entries, the results, the stored
// bytes, and what readers see. The first line that differs fails the test.
package differential

import (
	"bufio"
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/lab/seeds"
	"github.com/onced/onced/lab/testenv"
)

const (
	release      = "faf502fd" // 1.3.0
	releaseLevel = 12
	releaseField = 23 // the highest field number of its command.Command

	fewLogs        = 8
	manyLogs       = 400
	commandsPerLog = 2500
)

var kinds = new(command.Command).ProtoReflect().Descriptor().Oneofs().ByName("kind")

func TestDifferential(t *testing.T) { compareLogs(t, fewLogs) }

// compareLogs compares the transcripts of this number of logs. In the process of the release, it prints them.
func compareLogs(t *testing.T, logs int) {
	testenv.Processes(t)
	debug.SetGCPercent(400)
	seen, empty := map[string]int{}, t.TempDir()
	must(t, openStore(t, nil, empty).Close())
	if os.Getenv("ONCED_TRANSCRIPT") != "" { // This process is the release.
		out := bufio.NewWriterSize(os.Stdout, 32<<10)
		defer out.Flush()
		for seed := range seeds.All(t, logs) {
			runLog(openNode(t, empty, func(line []byte) { out.Write(append(line, '\n')) }), seed, seen)
		}
		return
	}
	theirs, done, commands := startRelease(t), 0, 0
	compare := func(ours []byte) {
		if !theirs.Scan() || !bytes.Equal(ours, theirs.Bytes()) {
			must(t, theirs.Err())
			t.Fatalf("the transcripts differ (-%s +this code):\n- %.3000s\n+ %.3000s\n%s", release, theirs.Text(), ours,
				cmp.Diff(strings.Fields(theirs.Text()), strings.Fields(string(ours))))
		}
	}
	for seed := range seeds.All(t, logs) {
		commands += runLog(openNode(t, empty, compare), seed, seen)
		if done++; done%40 == 0 {
			t.Logf("%d logs with %d commands are equal", done, commands)
		}
	}
	t.Logf("commands, outcomes, and events: %v", seen)
	if done >= fewLogs {
		checkEvents(t, seen)
	}
	if done >= manyLogs {
		checkVariety(t, seen)
	}
}

// startRelease runs this test in the source of the release, and returns its transcript.
func startRelease(t *testing.T) *bufio.Scanner {
	t.Logf("building %s", release)
	dir := copyInto(t, testenv.Source(t, release))
	// With -trimpath, Go would compile all dependencies again.
	build := exec.Command("go", "test", "-c", "-tags=e2e,long", "-vet=off", "-o", "release.test")
	build.Dir, build.Stderr = dir, os.Stderr
	must(t, build.Run())
	run := exec.CommandContext(t.Context(), filepath.Join(dir, "release.test"), "-test.run=^"+t.Name()+"$")
	run.Env, run.Stderr = append(os.Environ(), "ONCED_TRANSCRIPT=1", "TMPDIR="+dir), os.Stderr
	out, err := run.StdoutPipe()
	must(t, err)
	must(t, run.Start())
	t.Cleanup(func() { _ = run.Wait() }) // The end of the test kills it.
	lines := bufio.NewScanner(out)
	lines.Buffer(make([]byte, 64<<10), 64<<20)
	return lines
}

// The release has these packages, and some names of package stored, in its root package.
var inReleaseRoot = regexp.MustCompile(`"(github.com/onced/onced)/internal/(admin|routelist|redistable)"`)

const storedInReleaseRoot = `package stored
import "github.com/onced/onced"
const InternalScope, TagMark, TagLength = onced.InternalScope, onced.TagMark, onced.TagLength
var StepKey, StepSeed = onced.StepKey, onced.StepSeed
`

// copyInto copies this package into the source of the release, and returns its directory there.
func copyInto(t *testing.T, source string) string {
	dir := filepath.Join(source, "e2e", "differential")
	must(t, os.MkdirAll(dir, 0o700))
	files, err := filepath.Glob("*.go")
	must(t, err)
	for _, file := range files {
		code, err := os.ReadFile(file)
		must(t, err)
		must(t, os.WriteFile(filepath.Join(dir, file), inReleaseRoot.ReplaceAll(code, []byte(`$2 "$1"`)), 0o600))
	}
	must(t, os.WriteFile(filepath.Join(source, "internal", "stored", "root.go"), []byte(storedInReleaseRoot), 0o600))
	return dir
}

// checkEvents verifies that the logs have reached what is new at the latest feature levels.
func checkEvents(t *testing.T, seen map[string]int) {
	for _, event := range []string{passedOn, passedTooLong, suppliedResult, failedPayment, startedGap} {
		if seen[event] == 0 {
			t.Errorf("no log has %s", event)
		}
	}
}

// checkVariety verifies that the logs had each kind of command and each outcome of the release.
func checkVariety(t *testing.T, seen map[string]int) {
	for i := range kinds.Fields().Len() {
		if kind := kinds.Fields().Get(i); kind.Number() <= releaseField && seen[string(kind.Name())] == 0 {
			t.Errorf("no log has the command %s", kind.Name())
		}
	}
	for o := fsm.OutcomeReserved; o <= fsm.OutcomeNotResumable; o++ {
		if (o <= fsm.OutcomeAskOrder || o >= fsm.OutcomeInProgress) && seen[o.String()] == 0 {
			t.Errorf("no command has the outcome %s", o)
		}
	}
}

func must(t *testing.T, err error) {
	if err != nil {
		t.Helper()
		t.Fatal(err)
	}
}

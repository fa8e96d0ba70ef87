// Command gotest reads the output of go test -json for scripts/test. It prints what go test prints
// without -json, and records the skipped and the slow tests, which go test does not mention.
//
//	go test -json ./... | go run ./scripts/gotest -dir DIR
//
// It appends to the files passed, skips, times, and inconclusive in DIR, which scripts/lib/runner.sh
// describes. It fails if a package has failed, unless that is only because of inconclusive tests. It
// also fails if a package has no tests to run, because that happens when a test is renamed.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

func main() {
	verbose := flag.Bool("v", false, "print the output of all tests as it arrives")
	dir := flag.String("dir", "", "the `directory` that receives the lists of tests")
	flag.Parse()
	if err := filter(os.Stdin, os.Stdout, lists(*dir), *verbose); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// lists is a directory with a file for each list of tests.
type lists string

// add appends a line to a list.
func (dir lists) add(list, line string) error {
	file, err := os.OpenFile(filepath.Join(string(dir), list), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(file, line)
	return errors.Join(err, file.Close())
}

// event is a line of go test -json. Test is empty in the events of a package.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // seconds
}

// filter reads events from in, writes the text for the reader to out, and adds the tests to their lists.
func filter(in io.Reader, out io.Writer, dir lists, verbose bool) error {
	show := out // receives output that was held back until its test had ended
	if verbose {
		show = io.Discard
	}
	var problems error
	held := map[string]map[string][]string{} // output by package and test
	parallel := map[string]bool{}            // by PACKAGE.TEST
	subtests := map[string]float64{}         // the seconds of the parallel subtests of each PACKAGE.TEST
	for reader := bufio.NewReader(in); ; {
		line, err := reader.ReadBytes('\n')
		if len(line) == 0 {
			if err != io.EOF {
				return err
			}
			for _, tests := range held { // go test was killed
				printAll(show, tests)
			}
			return problems
		}
		var e event
		if json.Unmarshal(line, &e) != nil {
			e = event{Action: "build-output", Output: string(line)}
		}
		if held[e.Package] == nil {
			held[e.Package] = map[string][]string{}
		}
		tests := held[e.Package]
		switch e.Action {
		case "build-output":
			fmt.Fprint(out, e.Output)
		case "output":
			tests[e.Test] = append(tests[e.Test], e.Output)
			if verbose {
				fmt.Fprint(out, e.Output)
			}
		case "pause":
			parallel[e.Package+"."+e.Test] = true
		case "pass", "fail", "skip":
			// The elapsed time of a test does not include its parallel subtests.
			top, _, isSubtest := strings.Cut(e.Test, "/")
			if isSubtest && parallel[e.Package+"."+e.Test] {
				subtests[e.Package+"."+top] += e.Elapsed
			}
			name := path.Base(e.Package) + "." + e.Test
			if e.Elapsed += subtests[e.Package+"."+e.Test]; !isSubtest && e.Test != "" && e.Elapsed >= 1 {
				problems = errors.Join(problems, dir.add("times", fmt.Sprintf("%.0f\t%s", e.Elapsed, name)))
			}
			output := strings.Join(tests[e.Test], "")
			switch {
			case e.Test == "" && e.Action == "fail":
				printAll(show, tests) // After a panic or a timeout, some tests have not ended.
				clear(tests)
				problems = errors.Join(problems, recordFailure(dir, e.Package, output))
			case e.Test == "":
				fmt.Fprintln(show, lastLine(output))
				if strings.Contains(output, "no tests to run") {
					problems = errors.Join(problems, fmt.Errorf("%s has no tests to run; was a test renamed?", e.Package))
				}
				clear(tests)
			case e.Action == "fail":
				fmt.Fprint(show, output)
			case e.Action == "skip":
				problems = errors.Join(problems, dir.add("skips", name+"\t"+skipReason(output)))
			case !isSubtest:
				problems = errors.Join(problems, dir.add("passed", name))
			}
			delete(tests, e.Test)
		}
	}
}

// missedPrecondition matches a line of lab/testenv, which prints them only after all tests have passed.
var missedPrecondition = regexp.MustCompile(`(?m)^INCONCLUSIVE: (.*)`)

// recordFailure handles a failed package. It records its inconclusive tests if they caused the failure, and otherwise
// returns an error.
func recordFailure(dir lists, pkg, output string) error {
	lines := missedPrecondition.FindAllStringSubmatch(output, -1)
	if len(lines) == 0 {
		return fmt.Errorf("%s has failed", pkg)
	}
	for _, line := range lines {
		if err := dir.add("inconclusive", path.Base(pkg)+"."+line[1]); err != nil {
			return err
		}
	}
	return nil
}

// printAll prints the output of the tests, and then that of their package.
func printAll(out io.Writer, tests map[string][]string) {
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(tests))) {
		fmt.Fprint(out, strings.Join(tests[name], ""))
	}
}

func lastLine(text string) string {
	text = strings.TrimSuffix(text, "\n")
	return text[strings.LastIndexByte(text, '\n')+1:]
}

// logMessage matches a message of t.Log or t.Skip. Its further lines are indented more deeply.
var logMessage = regexp.MustCompile(`(?m)^ {4}\S+\.go:\d+: (.*(?:\n {8}.*)*)`)

// skipReason returns the last message in the output of a skipped test, on one line.
func skipReason(output string) string {
	messages := logMessage.FindAllStringSubmatch(output, -1)
	if len(messages) == 0 {
		return ""
	}
	return strings.Join(strings.Fields(messages[len(messages)-1][1]), " ")
}

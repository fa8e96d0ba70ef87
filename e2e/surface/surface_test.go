//go:build e2e

package surface

import (
	"errors"
	"flag"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

var record = flag.String("record", "", "record the lists of the release with this tag or commit")

// parts contains the function that makes each list. The items can be in any order, and can repeat.
var parts = map[string]func(*testing.T, *build) []string{
	"commands":  listCommands,
	"variables": listVariables,
	"settings":  listSettings,
	"values":    listValues,
	"routes":    listRoutes,
	"fields":    listFields,
	"redis":     listRedis,
	"metrics":   listMetrics,
	"go":        listPackages,
	"node":      listNode,
	"python":    listPython,
	"java":      listJava,
}

// corrected contains the only items that may be lost: results that were wrong.
var corrected = []string{
	// A client that followed this advice could run its operation twice.
	"error.retry = new_key",
	"POST /v1/batch 200.results[].retry = new_key",
	// The response always had this state, even if the record still existed.
	"POST /v1/keys/{}/release 200.state = absent",
	// Without an account, a customer could get another one's response.
	"onced.onced(1) is optional",
	"onced.onced(1).account is optional",
}

// A release contains the lists of the parts that it had.
type release map[string][]string

// readReleases returns the releases in a directory by their names.
func readReleases(t *testing.T, dir string) map[string]release {
	t.Helper()
	releases := map[string]release{}
	files, err := fs.Glob(os.DirFS(dir), "*/*")
	must(t, err)
	for _, file := range files {
		name, part, _ := strings.Cut(strings.TrimSuffix(file, ".txt"), "/")
		if parts[part] == nil {
			t.Fatalf("no function makes the list %s", file)
		}
		content, err := os.ReadFile(filepath.Join(dir, file))
		must(t, err)
		if releases[name] == nil {
			releases[name] = release{}
		}
		releases[name][part] = lines(string(content))
	}
	if len(releases) == 0 {
		t.Fatalf("%s contains no release", dir)
	}
	return releases
}

// losses describes each item in a part of the releases that is not among the offered ones.
func losses(releases map[string]release, part string, offered []string) (lost []string) {
	for name, r := range releases {
		for _, item := range r[part] {
			if !slices.Contains(offered, item) && !slices.Contains(corrected, item) {
				lost = append(lost, "lost since "+name+": "+item)
			}
		}
	}
	return sorted(lost)
}

func TestNothingIsLost(t *testing.T) {
	testenv.Processes(t)
	releases := readReleases(t, "testdata")
	today := workingTree(t)
	today.released = release{}
	for _, r := range releases {
		for part, items := range r {
			today.released[part] = sorted(append(today.released[part], items...))
		}
	}
	for part, list := range parts {
		t.Run(part, func(t *testing.T) {
			t.Parallel()
			for _, loss := range losses(releases, part, list(t, today)) {
				t.Error(loss)
			}
		})
	}
	for name, r := range releases {
		if r["go"] != nil {
			t.Run("apidiff/"+name, func(t *testing.T) {
				t.Parallel()
				old, err := loadPackages(checkOut(t, name), r["go"]...)
				must(t, err)
				for _, change := range incompatibleChanges(old, get(t, today.packages)) {
					t.Errorf("changed since %s: %s", name, change)
				}
			})
		}
	}
}

func TestRecord(t *testing.T) {
	testenv.Processes(t)
	if *record == "" {
		testenv.NotInThisRun(t, "-record names no release")
	}
	b := buildOf(t, *record)
	lists := release{}
	for part, list := range parts {
		t.Run(part, func(t *testing.T) { lists[part] = sorted(list(t, b)) })
	}
	if t.Failed() || len(lists) < len(parts) {
		t.Fatal("nothing is recorded, because a part has failed or was skipped; -v shows the reason for a skip")
	}
	dir := filepath.Join("testdata", *record)
	must(t, os.MkdirAll(dir, 0o755))
	for part, items := range lists {
		if len(items) > 0 {
			must(t, os.WriteFile(filepath.Join(dir, part+".txt"), []byte(strings.Join(items, "\n")+"\n"), 0o644))
		}
	}
}

func TestLossIsNamed(t *testing.T) {
	testenv.Processes(t)
	releases := readReleases(t, "testdata")
	for part := range parts {
		items := releases["8378099"][part]
		if len(items) == 0 {
			t.Fatalf("8378099 has no list of %s", part)
		}
		one := map[string]release{"v1": {part: items}}
		if got := losses(one, part, append([]string{"an addition"}, items...)); got != nil {
			t.Errorf("%s: an addition is reported as %q", part, got)
		}
		changed := append([]string{items[0] + "2"}, items[1:]...)
		if got, want := losses(one, part, changed), []string{"lost since v1: " + items[0]}; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", part, got, want)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func get[T any](t *testing.T, f func() (T, error)) T {
	t.Helper()
	value, err := f()
	must(t, err)
	return value
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

func lines(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == '\n' })
}

// sorted returns the items in order, without duplicates.
func sorted(items []string) []string { return slices.Compact(slices.Sorted(slices.Values(items))) }

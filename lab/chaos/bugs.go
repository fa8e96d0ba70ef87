//go:build linux

package main

import (
	"bytes"
	"context"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/lab/chaos/check"
	"github.com/onced/onced/lab/faults"
)

// bugPatches are patches that add known bugs to onced. The lines before the diff describe the bug,
// name the faults that trigger it, and name the checks that can find it.
//
//go:embed bugs
var bugPatches embed.FS

// bug is a known bug that the campaign must find.
type bug struct {
	name        string
	description string
	faults      string   // for --faults
	checks      []string // at least one of them must find the bug
	patch       []byte
}

func readBugs() (bugs []bug, err error) {
	files, err := fs.Glob(bugPatches, "bugs/*.patch")
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		patch, err := bugPatches.ReadFile(file)
		if err != nil {
			return nil, err
		}
		header, _, _ := strings.Cut(string(patch), "\ndiff ")
		lines := strings.SplitN(header, "\n", 4)
		b := bug{name: strings.TrimSuffix(filepath.Base(file), ".patch"), description: lines[0], patch: patch}
		var hasFaults, hasChecks bool
		if len(lines) >= 3 {
			var checks string
			b.faults, hasFaults = strings.CutPrefix(lines[1], "Faults: ")
			checks, hasChecks = strings.CutPrefix(lines[2], "Checks: ")
			b.checks = strings.Split(checks, ",")
		}
		if !hasFaults || !hasChecks {
			return nil, fmt.Errorf("%s: expected a description, a line \"Faults: NAMES\", and a line \"Checks: NAMES\"", file)
		}
		bugs = append(bugs, b)
	}
	return bugs, nil
}

func bugNamed(name string) (bug, error) {
	bugs, err := readBugs()
	if err != nil {
		return bug{}, err
	}
	i := slices.IndexFunc(bugs, func(b bug) bool { return b.name == name })
	if i < 0 {
		return bug{}, fmt.Errorf("unknown bug %q; the bugs are in lab/chaos/bugs", name)
	}
	return bugs[i], nil
}

var patchedFile = regexp.MustCompile(`(?m)^\+\+\+ b/(\S+)`)

// apply writes patched copies of the source files to dir. It returns an overlay, which maps each
// original file to its copy. It does not change the source tree at root.
func (b bug) apply(root, dir string) (overlay faults.Overlay, err error) {
	if root, err = filepath.Abs(root); err != nil {
		return overlay, err
	}
	overlay = faults.Overlay{Replace: map[string]string{}, Add: map[string]string{}}
	for _, match := range patchedFile.FindAllSubmatch(b.patch, -1) {
		name := string(match[1])
		original, patched := filepath.Join(root, name), filepath.Join(dir, b.name, name)
		content, err := os.ReadFile(original)
		if errors.Is(err, fs.ErrNotExist) { // Git refuses the patch unless it adds the file.
			overlay.Add[original] = patched
			continue
		}
		if err == nil {
			err = errors.Join(os.MkdirAll(filepath.Dir(patched), 0o700), os.WriteFile(patched, content, 0o600))
		}
		if err != nil {
			return overlay, err
		}
		overlay.Replace[original] = patched
	}
	git := exec.Command("git", "apply", "-C1", "-")
	git.Dir, git.Stdin = filepath.Join(dir, b.name), bytes.NewReader(b.patch)
	if out, err := git.CombinedOutput(); err != nil {
		return overlay, fmt.Errorf("lab/chaos/bugs/%s.patch no longer applies; update it: %w\n%s", b.name, err, out)
	}
	return overlay, nil
}

// bugTimeout limits the campaign for each bug. A campaign ends when it finds the bug, but the rarest can take five minutes.
const bugTimeout = 10 * time.Minute

// prove runs a campaign for each known bug and verifies that it finds the bug.
func prove(ctx context.Context, seed uint64) error {
	bugs, err := readBugs()
	if err != nil {
		return err
	}
	missed := 0
	for _, b := range bugs {
		fmt.Printf("%s: %s\n", b.name, b.description)
		r, err := campaignWith(ctx, b, seed)
		if err != nil {
			return fmt.Errorf("with the bug %s: %w", b.name, err)
		}
		i := slices.IndexFunc(r.Violations, func(v check.Violation) bool { return slices.Contains(b.checks, v.Check) })
		if i < 0 {
			missed++
			fmt.Printf("    NOT FOUND after %.0f s by %s; other violations: %v\n", r.Seconds, strings.Join(b.checks, ", "), r.Violations)
			continue
		}
		fmt.Printf("    found after %.0f s: %.160s\n", r.Seconds, r.Violations[i])
	}
	if missed > 0 {
		fmt.Printf("%d of %d known bugs were not found.\n", missed, len(bugs))
		return errViolation
	}
	fmt.Printf("All %d known bugs were found.\n", len(bugs))
	return nil
}

// campaignWith runs scripts/chaos with a bug, so that the campaign gets its own namespaces.
func campaignWith(ctx context.Context, b bug, seed uint64) (r report, err error) {
	dir, err := os.MkdirTemp("", "onced-chaos-")
	if err != nil {
		return r, err
	}
	defer os.RemoveAll(dir)
	command := exec.CommandContext(ctx, "scripts/chaos", "--bug", b.name, "--faults", b.faults,
		"--seed", fmt.Sprint(seed), "--duration", bugTimeout.String(), "--round", "12s", "--out", dir)
	command.Env = append(os.Environ(), "TMPDIR="+dir) // deletes the history and the logs with dir
	command.Cancel = func() error { return command.Process.Signal(os.Interrupt) }
	out, runErr := command.CombinedOutput()
	raw, err := os.ReadFile(filepath.Join(dir, "campaign.json"))
	if err != nil {
		return r, fmt.Errorf("the campaign failed: %w\n%s", runErr, out)
	}
	return r, errors.Join(ctx.Err(), json.Unmarshal(raw, &r))
}

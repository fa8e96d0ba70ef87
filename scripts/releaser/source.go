package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// checkOut copies the current commit to r.source, so that files that Git ignores cannot get into the release.
func (r *release) checkOut(ctx context.Context) error {
	git := func(args ...string) (string, error) { return output(exec.CommandContext(ctx, "git", args...)) }
	changes, err := git("status", "--porcelain")
	if err != nil {
		return err
	}
	if changes != "" {
		return fmt.Errorf("a release is built from a commit; commit or stash these changes:\n%s", changes)
	}
	head, err := git("log", "-1", "--no-show-signature", "--format=%H %ct")
	if err != nil {
		return err
	}
	var seconds int64
	if _, err := fmt.Sscan(head, &r.commit, &seconds); err != nil {
		return fmt.Errorf("reading the commit from %q: %w", head, err)
	}
	r.time = time.Unix(seconds, 0).UTC()
	_, err = git("-c", "core.autocrlf=false", "checkout-index", "--all", "--prefix="+r.source+"/")
	return err
}

// read returns a file of the commit.
func (r *release) read(name string) ([]byte, error) {
	return os.ReadFile(filepath.Join(r.source, name))
}

// output runs cmd and returns its standard output without the final newline.
func output(cmd *exec.Cmd) (string, error) {
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w", strings.Join(cmd.Args, " "), err)
	}
	return strings.TrimSuffix(string(out), "\n"), nil
}

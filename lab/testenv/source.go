package testenv

import (
	"archive/zip"
	"bytes"
	"os"
	"os/exec"
	"testing"
)

// Source returns a new directory with the files of a commit, except for those in e2e.
func Source(t testing.TB, commit string) string {
	t.Helper()
	prepareForPrograms()
	root := repository()
	if exec.Command("git", "-C", root, "cat-file", "-e", commit+"^{commit}").Run() != nil {
		t.Skipf("needs a Git clone that contains commit %s; run git fetch --unshallow", commit)
	}
	archive, err := exec.Command("git", "-C", root, "archive", "--format=zip", "-0", commit, "--", ".", ":!e2e").Output()
	if err != nil {
		t.Fatalf("reading commit %s: %v", commit, err)
	}
	dir := t.TempDir()
	files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err == nil {
		err = os.CopyFS(dir, files)
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

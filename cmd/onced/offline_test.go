package main

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestRestoreFromStandardInput(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "backup")
	if _, stderr, code := invoke(t, nil, "backup", "--nodes", startNode(t, nil).api, file); code != exitDone {
		t.Fatalf("exit code %d: %s", code, stderr)
	}
	backup, dir := readFile(t, file), t.TempDir()
	restore := func(input string) (string, error) {
		cmd := exec.CommandContext(t.Context(), binary, "restore", "--data-dir", dir, "--node-id", "n1", "-")
		cmd.Env, cmd.Stdin = plainEnv(), strings.NewReader(input)
		output, err := cmd.CombinedOutput()
		return string(output), err
	}
	if output, err := restore(backup[:len(backup)-1]); err == nil || !strings.Contains(output, "the standard input is not a complete backup") {
		t.Errorf("truncated input: error %v, %s", err, output)
	}
	if output, err := restore(backup); err != nil || !strings.Contains(output, "Created the new cluster") || strings.Contains(output, "of 0 B") {
		t.Errorf("complete input: error %v, %s", err, output)
	}
}

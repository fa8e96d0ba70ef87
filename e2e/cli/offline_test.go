//go:build e2e

package cli

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestRestoreFromStandardInput(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "backup")
	if _, stderr, code := rig.Invoke(t, nil, "backup", "--nodes", rig.StartNode(t, nil).API, file); code != rig.ExitDone {
		t.Fatalf("exit code %d: %s", code, stderr)
	}
	backup, dir := rig.ReadFile(t, file), t.TempDir()
	restore := func(input string) (string, error) {
		cmd := exec.CommandContext(t.Context(), rig.Binary, "restore", "--data-dir", dir, "--node-id", "n1", "-")
		cmd.Env, cmd.Stdin = rig.PlainEnv(), strings.NewReader(input)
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

func TestRestoreWithConfiguredKeys(t *testing.T) {
	t.Parallel()
	newKey := func() string {
		file := filepath.Join(t.TempDir(), "keys")
		if _, stderr, code := rig.Invoke(t, nil, "secret", file); code != rig.ExitDone {
			t.Fatalf("exit code %d: %s", code, stderr)
		}
		return file
	}
	backups, right, wrong, missing := t.TempDir(), newKey(), newKey(), filepath.Join(t.TempDir(), "missing")
	for name, args := range map[string][]string{"plain": nil, "encrypted": {"--encryption-key-file", right}} {
		if _, stderr, code := rig.Invoke(t, nil, "backup", "--nodes", rig.StartNode(t, nil, args...).API, filepath.Join(backups, name)); code != rig.ExitDone {
			t.Fatalf("exit code %d: %s", code, stderr)
		}
	}
	for _, tc := range []struct {
		name, backup, configured, flag string
		code                           int
		stderr                         string
	}{
		{"the configured key", "encrypted", right, "", rig.ExitDone, ""},
		{"the flag wins", "encrypted", wrong, right, rig.ExitDone, ""},
		{"a wrong key", "encrypted", wrong, "", rig.ExitRefused, "the encryption key file has only"},
		{"a missing file", "encrypted", missing, "", rig.ExitRefused, missing},
		{"a missing file that is not needed", "plain", missing, "", rig.ExitDone, missing},
	} {
		file := rig.WriteFile(t, fmt.Sprintf("backup_dir: %s\nencryption_key_file: %s\n", backups, tc.configured))
		args := []string{"restore", "--data-dir", t.TempDir(), "--node-id", "n1", "--from", file, tc.backup}
		if tc.flag != "" {
			args = append(args, "--encryption-key-file", tc.flag)
		}
		if _, stderr, code := rig.Invoke(t, nil, args...); code != tc.code || !strings.Contains(stderr, tc.stderr) {
			t.Errorf("%s: exit code %d, stderr %q", tc.name, code, stderr)
		}
	}
}

//go:build e2e

package backup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestBackup(t *testing.T) {
	t.Parallel()
	node := rig.StartNode(t, nil)
	dir := t.TempDir()
	file := filepath.Join(dir, "backup")
	if stdout, stderr, code := rig.Invoke(t, nil, "backup", "--nodes", node.API, file); code != rig.ExitDone {
		t.Fatalf("exit code %d: %s%s", code, stdout, stderr)
	}
	info, err := os.Stat(file)
	if err != nil {
		t.Fatal(err)
	}
	if info.Mode() != 0o600 {
		t.Errorf("the backup has mode %v; only its owner should read it", info.Mode())
	}
	if _, stderr, code := rig.Invoke(t, nil, "backup", "--nodes", node.API, file); code != rig.ExitRefused || !strings.Contains(stderr, "exists") {
		t.Errorf("second backup to the same file: exit code %d, %s", code, stderr)
	}
	if _, _, code := rig.Invoke(t, nil, "backup", "--nodes", "http://"+rig.FreeAddr(t), file+"2"); code != rig.ExitFailed {
		t.Errorf("backup without a node: exit code %d", code)
	}
	if files, _ := os.ReadDir(dir); len(files) != 1 {
		t.Errorf("the directory has %v, want only the backup", files)
	}
}

//go:build e2e

package cli

import (
	"archive/zip"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/tokens"
)

// firstRelease returns a directory with the data directories n1, n2, and n3 and the backup of a cluster of the first release.
func firstRelease(t *testing.T) string {
	t.Helper()
	archive, err := zip.OpenReader("../../internal/legacy/testdata/level1.zip")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := errors.Join(os.CopyFS(dir, archive), archive.Close()); err != nil {
		t.Fatal(err)
	}
	return dir
}

// expectRun runs onced, and verifies its exit code and that its output contains the texts in this order.
func expectRun(t *testing.T, args []string, wantCode int, texts ...string) {
	t.Helper()
	stdout, stderr, code := rig.Invoke(t, nil, args...)
	rest, found := stdout+stderr, true
	for _, text := range texts {
		if _, rest, found = strings.Cut(rest, text); !found {
			break
		}
	}
	if code != wantCode || !found {
		t.Fatalf("%s: got exit code %d, want %d and %q:\n%s%s", args, code, wantCode, texts, stdout, stderr)
	}
}

func TestMigrate(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(firstRelease(t), "n2")
	token, line := rig.NewToken(t, "t0", tokens.RoleOperator)
	file := rig.WriteFile(t, "# people\n"+line)
	link := filepath.Join(t.TempDir(), "tokens")
	if err := errors.Join(os.Chmod(file, 0o640), os.Symlink(file, link)); err != nil {
		t.Fatal(err)
	}
	serve := []string{"serve", "--data-dir", dir, "--node-id", "n2", "--tokens-file", link, "--http-addr", rig.FreeAddr(t), "--cluster-addr", rig.FreeAddr(t)}
	page := strings.NewReplacer("/var/lib/onced", dir, "/etc/onced/tokens", link).Replace(rig.ReadFile(t, "../../docs/upgrade-old.md"))
	examples := regexp.MustCompile(`(?m)^ *onced (migrate .*)`).FindAllStringSubmatch(page, -1)
	if len(examples) != 2 {
		t.Fatalf("the page has the commands %q, want a dry run and a migration", examples)
	}
	dryRun, migrate := strings.Fields(examples[0][1]), strings.Fields(examples[1][1])

	expectRun(t, dryRun, rig.ExitDone, "ALL TENANTS", "limited to the tenant t0", "must be migrated", "Nothing was changed")
	expectRun(t, serve, rig.ExitRefused, "written by onced 0.1.0", "for this node: onced migrate --data-dir", "--tokens-file")
	expectRun(t, migrate, rig.ExitDone, "ALL TENANTS", "Migrated "+dir, "Changed the roles")
	expectRun(t, migrate, rig.ExitDone, "stays as it is", "already migrated")
	if info, err := os.Lstat(file); err != nil || info.Mode() != 0o640 || !strings.HasPrefix(rig.ReadFile(t, file), "# people\n") {
		t.Errorf("the tokens file has the mode %v (%v) and the content %q", info.Mode(), err, rig.ReadFile(t, file))
	}

	expectRun(t, []string{"recover", "--data-dir", dir, "--node-id", "n2", "--yes", "00112233445566778899aabbccddeeff"}, rig.ExitDone, "term 3, index 1200")
	expectRun(t, append(serve, "--log-store", "bolt"), rig.ExitRefused, "--log-store", "remove it")
	node := rig.StartProcess(t, nil, serve...)
	rig.WaitReady(t, node.API)
	if status, body := rig.Request(t, http.MethodGet, node.API+"/v1/backup", token, ""); status != http.StatusOK {
		t.Errorf("making a backup: %d %s", status, body)
	}
	if status, body := rig.Request(t, http.MethodDelete, node.API+"/v1/cluster/members/n7", token, ""); status != http.StatusNotFound || !strings.Contains(body, "n7") {
		t.Errorf("removing a member that does not exist: %d %s", status, body)
	}
	expectRun(t, migrate, rig.ExitRefused, "stop the node first")
}

func TestMigrateMistakes(t *testing.T) {
	t.Parallel()
	root := firstRelease(t)
	_, line := rig.NewToken(t, "t0", tokens.RoleOperator)
	file := rig.WriteFile(t, line)
	missing, restored := filepath.Join(root, "n7"), t.TempDir()

	expectRun(t, []string{"migrate"}, rig.ExitRefused, "--data-dir")
	expectRun(t, []string{"migrate", "--data-dir", root}, rig.ExitRefused, "is not the data directory of a node")
	expectRun(t, []string{"migrate", "--data-dir", root + "/n1/raft"}, rig.ExitRefused, "is not the data directory of a node")
	expectRun(t, []string{"migrate", "--data-dir", missing}, rig.ExitRefused, "is not the data directory of a node")
	if _, err := os.Stat(missing); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a mistyped directory was created: %v", err)
	}
	expectRun(t, []string{"migrate", "--data-dir", root + "/n1", "--tokens-file", missing}, rig.ExitRefused, "--tokens-file")
	expectRun(t, []string{"recover", "--data-dir", root + "/n1", "--node-id", "n1"}, rig.ExitRefused, "onced migrate")
	expectRun(t, []string{"migrate", "--data-dir", root + "/n1"}, rig.ExitDone, "Migrated", "onced migrate --tokens-file FILE")

	// The tokens beside a directory of today's format gain rights only on request.
	expectRun(t, []string{"restore", "--data-dir", restored, "--node-id", "n1", root + "/backup"}, rig.ExitDone, "onced migrate --tokens-file FILE")
	expectRun(t, []string{"migrate", "--data-dir", restored, "--tokens-file", file}, rig.ExitDone, "needs no migration")
	if rig.ReadFile(t, file) != line {
		t.Errorf("the tokens file has changed: %s", rig.ReadFile(t, file))
	}
	expectRun(t, []string{"migrate", "--tokens-file", file}, rig.ExitDone, "Changed the roles")
}

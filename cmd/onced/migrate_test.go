package main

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
	stdout, stderr, code := invoke(t, nil, args...)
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
	token, line := newToken(t, "t0", tokens.RoleOperator)
	file := writeFile(t, "# people\n"+line)
	link := filepath.Join(t.TempDir(), "tokens")
	if err := errors.Join(os.Chmod(file, 0o640), os.Symlink(file, link)); err != nil {
		t.Fatal(err)
	}
	serve := []string{"serve", "--data-dir", dir, "--node-id", "n2", "--tokens-file", link, "--http-addr", freeAddr(t), "--cluster-addr", freeAddr(t)}
	page := strings.NewReplacer("/var/lib/onced", dir, "/etc/onced/tokens", link).Replace(readFile(t, "../../docs/upgrade-old.md"))
	examples := regexp.MustCompile(`(?m)^ *onced (migrate .*)`).FindAllStringSubmatch(page, -1)
	if len(examples) != 2 {
		t.Fatalf("the page has the commands %q, want a dry run and a migration", examples)
	}
	dryRun, migrate := strings.Fields(examples[0][1]), strings.Fields(examples[1][1])

	expectRun(t, dryRun, exitDone, "ALL TENANTS", "limited to the tenant t0", "must be migrated", "Nothing was changed")
	expectRun(t, serve, exitRefused, "written by onced 0.1.0", "for this node: onced migrate --data-dir", "--tokens-file")
	expectRun(t, migrate, exitDone, "ALL TENANTS", "Migrated "+dir, "Changed the roles")
	expectRun(t, migrate, exitDone, "stays as it is", "already migrated")
	if info, err := os.Lstat(file); err != nil || info.Mode() != 0o640 || !strings.HasPrefix(readFile(t, file), "# people\n") {
		t.Errorf("the tokens file has the mode %v (%v) and the content %q", info.Mode(), err, readFile(t, file))
	}

	expectRun(t, []string{"recover", "--data-dir", dir, "--node-id", "n2", "--yes", "00112233445566778899aabbccddeeff"}, exitDone, "term 3, index 1200")
	node := startProcess(t, nil, append(serve, "--log-store", "bolt")...)
	node.waitLine(t, "level=WARN", "log_store has no effect")
	waitReady(t, node.api)
	if status, body := request(t, http.MethodGet, node.api+"/v1/backup", token, ""); status != http.StatusOK {
		t.Errorf("making a backup: %d %s", status, body)
	}
	if status, body := request(t, http.MethodDelete, node.api+"/v1/cluster/members/n7", token, ""); status != http.StatusNotFound || !strings.Contains(body, "n7") {
		t.Errorf("removing a member that does not exist: %d %s", status, body)
	}
	expectRun(t, migrate, exitRefused, "stop the node first")
}

func TestMigrateLine(t *testing.T) {
	got := migrateCommand{DataDir: "/var/lib/onced-1", TokensFile: "it's $HOME"}.line()
	if want := `onced migrate --data-dir /var/lib/onced-1 --tokens-file 'it'\''s $HOME'`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestMigrateMistakes(t *testing.T) {
	t.Parallel()
	root := firstRelease(t)
	_, line := newToken(t, "t0", tokens.RoleOperator)
	file := writeFile(t, line)
	missing, restored := filepath.Join(root, "n7"), t.TempDir()

	expectRun(t, []string{"migrate"}, exitRefused, "--data-dir")
	expectRun(t, []string{"migrate", "--data-dir", root}, exitRefused, "is not the data directory of a node")
	expectRun(t, []string{"migrate", "--data-dir", root + "/n1/raft"}, exitRefused, "is not the data directory of a node")
	expectRun(t, []string{"migrate", "--data-dir", missing}, exitRefused, "is not the data directory of a node")
	if _, err := os.Stat(missing); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a mistyped directory was created: %v", err)
	}
	expectRun(t, []string{"migrate", "--data-dir", root + "/n1", "--tokens-file", missing}, exitRefused, "--tokens-file")
	expectRun(t, []string{"recover", "--data-dir", root + "/n1", "--node-id", "n1"}, exitRefused, "onced migrate")
	expectRun(t, []string{"migrate", "--data-dir", root + "/n1"}, exitDone, "Migrated", "onced migrate --tokens-file FILE")

	// The tokens beside a directory of today's format gain rights only on request.
	expectRun(t, []string{"restore", "--data-dir", restored, "--node-id", "n1", root + "/backup"}, exitDone, "onced migrate --tokens-file FILE")
	expectRun(t, []string{"migrate", "--data-dir", restored, "--tokens-file", file}, exitDone, "needs no migration")
	if readFile(t, file) != line {
		t.Errorf("the tokens file has changed: %s", readFile(t, file))
	}
	expectRun(t, []string{"migrate", "--tokens-file", file}, exitDone, "Changed the roles")
}

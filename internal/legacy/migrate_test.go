package legacy_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/onced/onced/lab/faultfs"
	"github.com/onced/onced/store"
)

// migrated describes each directory of the archive after its migration.
var migrated = map[string]string{
	"n1":       "n1/migrated, table 1200, snapshot 0, log 1 to 1200 of term 3, term 3, vote for n1.test:8481 in term 3",
	"n2":       "n2/migrated, table 300, snapshot 200, log 201 to 1200 of term 3, term 3, vote for n2.test:8481 in term 3",
	"n3":       "n3/migrated, table 500, snapshot 400, log 401 to 630 of term 2, term 2, vote for n3.test:8481 in term 2",
	"received": "n3/migrated, table 700, snapshot 700, log 0 to 0 of term 0, term 3, vote for n3.test:8481 in term 3",
}

func checkMigrated(t *testing.T, dir, want string) {
	t.Helper()
	d, err := open(dir)
	check(t, err)
	defer d.Close()
	id, _ := d.Identity()
	var last raft.Log
	_ = d.Logs().GetLog(must(d.Logs().LastIndex()), &last)
	got := fmt.Sprintf("%s, table %d, snapshot %d, log %d to %d of term %d, term %d, vote for %s in term %d",
		id.ServerID, d.Table().Applied(), d.Snapshots().LastIndex(), must(d.Logs().FirstIndex()), last.Index, last.Term,
		must(d.Stable().GetUint64([]byte("CurrentTerm"))), must(d.Stable().Get([]byte("LastVoteCand"))), must(d.Stable().GetUint64([]byte("LastVoteTerm"))))
	if got != want || id.ClusterID != clusterID || id.Phase != store.PhaseMember || id.FormatVersion == store.FormatVersion {
		t.Errorf("%+v\ngot  %s\nwant %s", id, got, want)
	}
	tx := d.Table().Begin()
	defer tx.Close()
	if digest(tx, tx.Meta()) != digestAt(d.Table().Applied()) {
		t.Error("the table differs from that of the first release")
	}
	var names []string
	for _, entry := range must(os.ReadDir(dir)) {
		names = append(names, entry.Name())
	}
	if got, want := strings.Join(names, " "), "CURRENT LOCK identity.json raft snapshots table-1"; got != want {
		t.Errorf("the directory contains %s, want %s", got, want)
	}
}

func TestMigrate(t *testing.T) {
	t.Parallel()
	for name, want := range migrated {
		t.Run(name, func(t *testing.T) {
			dir := oldDir(t, name)
			before := contents(dir)
			if _, err := open(dir); !errors.Is(err, store.ErrNeedsMigration) || contents(dir) != before {
				t.Fatalf("before the migration, Open returned %v, or has changed a file", err)
			}
			for range 2 {
				check(t, migrate(dir, store.MigrateOptions{}))
				checkMigrated(t, dir, want)
			}
		})
	}
}

// change changes the last file that matches a pattern.
func change(pattern string, edit func([]byte) []byte) func(string) error {
	return func(dir string) error {
		files := must(filepath.Glob(filepath.Join(dir, pattern)))
		path := files[len(files)-1]
		return os.WriteFile(path, edit(must(os.ReadFile(path))), 0o600)
	}
}

func replaceAll(old, new string) func([]byte) []byte {
	return func(b []byte) []byte { return bytes.ReplaceAll(b, []byte(old), []byte(new)) }
}

func flip(at int) func([]byte) []byte {
	return func(b []byte) []byte { b[at] ^= 1; return b }
}

func remove(pattern string) func(string) error {
	return func(dir string) error { return os.RemoveAll(must(filepath.Glob(filepath.Join(dir, pattern)))[0]) }
}

func TestDamageIsRefused(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		node   string
		damage func(dir string) error
	}{
		"a sealed segment":        {"n1", change("raft/wal/00000000000000000001-*.wal", flip(5000))},
		"the last segment":        {"n1", change("raft/wal/*.wal", flip(100))},
		"the last segment's head": {"n1", change("raft/wal/*.wal", flip(0))},
		"a truncated segment":     {"n1", change("raft/wal/*.wal", func(b []byte) []byte { return b[:1000] })},
		"a missing segment":       {"n1", remove("raft/wal/*.wal")},
		"the list of segments":    {"n1", change("raft/wal/segments.json", replaceAll("MinIndex", "MaxIndex"))},
		"an entry in bolt":        {"n2", change("raft/log.db", replaceAll("POST /pay", "POST /pax"))},
		"a meta page of bolt":     {"n2", change("raft/log.db", flip(50))},
		"a missing bolt log":      {"n2", remove("raft/log.db")},
		"the kind of log":         {"n2", change("raft/CURRENT", flip(0))},
		"the vote":                {"n2", change("raft/stable.db", replaceAll("n2.test", "n1.test"))},
		"a missing snapshot":      {"n3", remove("snapshots/*")},
		"the table":               {"n3", change("table-*/*.sst", flip(20))},
		"a missing table":         {"n3", remove("table-*")},
		"a received table":        {"received", change("snapshots/*/state", flip(500))},
		"a table that is behind":  {"received", remove("snapshots/*/state")},
	} {
		t.Run(name, func(t *testing.T) {
			dir := oldDir(t, tc.node)
			check(t, tc.damage(dir))
			before := contents(dir)
			err := migrate(dir, store.MigrateOptions{})
			if !errors.Is(err, store.ErrDamaged) || strings.Contains(err.Error(), "\n") {
				t.Errorf("got the error %v, want ErrDamaged in one line", err)
			}
			if _, err := os.Stat(filepath.Join(dir, "migration.tmp")); contents(dir) != before || err == nil {
				t.Error("the directory has changed")
			}
		})
	}
}

// TestIncompleteAppend removes the end of the last append, which has the entries 1196 to 1200.
func TestIncompleteAppend(t *testing.T) {
	t.Parallel()
	dir := oldDir(t, "n1")
	check(t, change("raft/wal/*.wal", func(b []byte) []byte {
		clear(b[len(bytes.TrimRight(b, "\x00"))-20:])
		return b
	})(dir))
	check(t, migrate(dir, store.MigrateOptions{}))
	checkMigrated(t, dir, strings.Replace(migrated["n1"], "1 to 1200", "1 to 1195", 1))
}

func TestFullDisk(t *testing.T) {
	t.Parallel()
	dir := oldDir(t, "n1")
	before := contents(dir)
	err := migrate(dir, store.MigrateOptions{FS: faultfs.WithUsage(vfs.Default, func() (free, total uint64) { return 6 << 20, 100 << 20 })})
	if !errors.Is(err, store.ErrNoSpace) || contents(dir) != before {
		t.Errorf("got the error %v, or a file has changed; want ErrNoSpace", err)
	}
}

func TestRootKeepsTheOwner(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("needs root, to change the owner of files")
	}
	dir := oldDir(t, "n2")
	check(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error { return os.Chown(path, 1234, 5678) }))
	check(t, migrate(dir, store.MigrateOptions{}))
	check(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if owner := info.Sys().(*syscall.Stat_t); owner.Uid != 1234 || owner.Gid != 5678 {
			t.Errorf("%s belongs to %d:%d", path, owner.Uid, owner.Gid)
		}
		return err
	}))
}

func TestRestore(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	origin, err := store.RestoreBackup(dir, bytes.NewReader(archiveFile("backup")), store.RestoreOptions{
		NewCluster: store.NewCluster{ClusterID: "new", NodeID: "n9", ServerID: "n9/1", Address: "n9.test:8481"},
	})
	if err != nil || !origin.Converted || origin.Index != lastIndex || origin.Records == 0 {
		t.Fatalf("%+v, %v", origin, err)
	}
	tx := begin(t, mustOpen(t, dir))
	meta := tx.Meta()
	meta.ClusterID, meta.LastToken = origin.ClusterID, meta.LastToken-store.TokenGap
	if digest(tx, meta) != digestAt(lastIndex) {
		t.Error("the table differs from that of the first release")
	}
}

// TestRestoreOnlyConverts verifies that a running node does not take a table of level 1 for one of level 2.
func TestRestoreOnlyConverts(t *testing.T) {
	t.Parallel()
	if err := mustOpen(t, t.TempDir()).Restore(bytes.NewReader(archiveFile("backup"))); !errors.Is(err, store.ErrNeedsMigration) {
		t.Errorf("got the error %v, want ErrNeedsMigration", err)
	}
}

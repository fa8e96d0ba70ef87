package legacy_test

import (
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/store"
)

// The first release has written testdata/level1.zip. testdata/record/main.go describes its content.
const (
	keys, owners = 24, 3
	lastIndex    = 1200
	clusterID    = "00112233445566778899aabbccddeeff"
)

func keyID(n int) onced.ID {
	return onced.ID{Tenant: fmt.Sprint("t", n%2), Scope: "POST /pay", Key: onced.Key(fmt.Sprint("k", n))}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func archiveFile(name string) []byte {
	archive := must(zip.OpenReader("testdata/level1.zip"))
	defer archive.Close()
	return must(fs.ReadFile(archive, name))
}

// oldDir returns a copy of one of the archive's data directories.
func oldDir(t *testing.T, name string) string {
	t.Helper()
	archive := must(zip.OpenReader("testdata/level1.zip"))
	defer archive.Close()
	dir := t.TempDir()
	check(t, os.CopyFS(dir, must(fs.Sub(archive, name))))
	return dir
}

// digestAt returns the digest that the first release's table had after an entry.
func digestAt(index uint64) string { return strings.Fields(string(archiveFile("steps")))[index-1] }

// digest must match the function of that name in testdata/record.
func digest(v fsm.View, m fsm.Meta) string {
	var b bytes.Buffer
	fmt.Fprintln(&b, m.Clock, m.LastToken, m.ClusterID, must(v.Counts("t0")), must(v.Counts("t1")))
	for n := range keys {
		if r := must(v.Row(keyID(n))); r != nil {
			fmt.Fprintln(&b, n, r.Phase, r.Fingerprint, r.Attempt, r.Token, r.Owner, r.Retry, r.Lease, r.Retention, r.Tombstone,
				r.CreatedAt, r.LeaseUntil, r.ReportedUnknownAt != 0, r.CompletedAt, string(r.Checkpoint), string(r.Response))
		}
		for o := range owners {
			fmt.Fprintln(&b, must(v.CanceledUntil(keyID(n), fmt.Sprint("o", o))))
		}
	}
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE(b.Bytes()))
}

func migrate(dir string, o store.MigrateOptions) error {
	m, err := store.PlanMigration(dir, o)
	if err != nil {
		return err
	}
	defer m.Close()
	return m.Run()
}

func open(dir string) (*store.Dir, error) {
	return store.Open(dir, store.Options{Fatal: func(error) {}})
}

func mustOpen(t *testing.T, dir string) *store.Dir {
	t.Helper()
	d, err := open(dir)
	check(t, err)
	t.Cleanup(func() { check(t, d.Close()) })
	return d
}

func begin(t *testing.T, d *store.Dir) *store.Tx {
	tx := d.Table().Begin()
	t.Cleanup(func() { tx.Close() })
	return tx
}

// contents describes the files of a directory, except for those that every release removes when it starts.
func contents(dir string) string {
	var b strings.Builder
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, _ error) error {
		if name := path[len(dir):]; !entry.IsDir() && !strings.Contains(name, ".tmp") {
			fmt.Fprintf(&b, "%s %x\n", name, sha256.Sum256(must(os.ReadFile(path))))
		}
		return nil
	})
	return b.String()
}

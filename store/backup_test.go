package store

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/lab/faultfs"
)

var newCluster = NewCluster{ClusterID: "new", NodeID: "n9", ServerID: "n9/1", Address: "127.0.0.1:1"}

// backupOf returns a backup of a table with records for the entries up to last, and one more entry.
func backupOf(t testing.TB, last uint64) []byte {
	t.Helper()
	d := mustOpen(t, t.TempDir())
	fill(t, d.Table(), 1, last)
	commit(t, d.Table(), last+1, func(tx *Tx) {
		m := tx.Meta()
		m.ClusterID, m.MarkIndex, m.MarkHistory = "old", 7, 8
		tx.PutMeta(m)
		tx.PutRow(id("t", "", "open"), nil, running(last))
	})
	return readBackup(t, d)
}

func readBackup(t testing.TB, d *Dir) []byte {
	t.Helper()
	b, err := d.Table().OpenBackup()
	if err != nil {
		t.Fatal(err)
	}
	raw, err := io.ReadAll(b)
	if err := errors.Join(err, b.Close()); err != nil || int64(len(raw)) != b.Size || b.Index != d.Table().Applied() {
		t.Fatalf("%d bytes of %d, index %d: %v", len(raw), b.Size, b.Index, err)
	}
	return raw
}

// checkRestored verifies a restored directory.
func checkRestored(t *testing.T, path string, last uint64) {
	t.Helper()
	d := mustOpen(t, path)
	if got, ok := d.Identity(); !ok || got.ClusterID != "new" || got.NodeID != "n9" || got.Phase != PhaseMember {
		t.Errorf("the identity is %+v, %v", got, ok)
	}
	m := d.Table().Meta()
	if m.ClusterID != "new" || m.LastToken != last+TokenGap || m.MarkIndex != 0 || m.MarkHistory != 0 {
		t.Errorf("the table's metadata is %+v", m)
	}
	for i := uint64(1); i <= last; i++ {
		row, err := d.Table().Row(keyOf(i))
		if err != nil || row == nil || row.Token != i || string(row.Response) != encodedResponse {
			t.Fatalf("row %d: %+v, %v", i, row, err)
		}
	}
	if row, err := d.Table().Row(id("t", "", "open")); err != nil || row == nil || row.Token != last {
		t.Errorf("the open row: %+v, %v", row, err)
	}
	checkDecisions(t, d.Table(), last)
	metas, err := d.Snapshots().List()
	if err != nil || len(metas) != 1 || metas[0].Index != last+1 || metas[0].Term != 1 {
		t.Fatalf("the snapshots are %+v, %v", metas, err)
	}
	if got := fmt.Sprint(metas[0].Configuration.Servers); got != "[{Voter n9/1 127.0.0.1:1}]" {
		t.Errorf("the configuration is %s", got)
	}
	if term, err := d.Stable().GetUint64([]byte(currentTermKey)); err != nil || term != 1 {
		t.Errorf("the term is %d, %v", term, err)
	}
}

func TestRestoreBackup(t *testing.T) {
	t.Parallel()
	backup := backupOf(t, 50)
	for name, prepare := range map[string]func(path string) error{
		"no directory":     func(string) error { return nil },
		"an empty one":     func(path string) error { return os.MkdirAll(path, 0o700) },
		"a fresh volume's": func(path string) error { return os.MkdirAll(filepath.Join(path, "lost+found"), 0o700) },
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "a", "data")
			if err := prepare(path); err != nil {
				t.Fatal(err)
			}
			got, err := RestoreBackup(path, bytes.NewReader(backup), RestoreOptions{NewCluster: newCluster})
			if want := (Origin{ClusterID: "old", Index: 51, LastToken: 50, TokensFrom: 50 + TokenGap, Clock: 50, Records: 51}); err != nil || got != want {
				t.Fatalf("%+v, %v, expected %+v", got, err, want)
			}
			checkRestored(t, path, 50)
		})
	}
}

// TestRestoreRefused verifies that a refused restore leaves the directory as it was.
func TestRestoreRefused(t *testing.T) {
	t.Parallel()
	backup := backupOf(t, 20)
	snapshot := sourceStream(t)
	flipped := bytes.Clone(backup)
	flipped[len(flipped)/2] ^= 1
	undecodable := func(key, value string) []byte {
		d := mustOpen(t, t.TempDir())
		commit(t, d.Table(), 1, func(tx *Tx) { tx.PutMeta(fsm.Meta{ClusterID: "old"}) })
		if err := d.Table().db.Set([]byte(key), []byte(value), pebble.NoSync); err != nil {
			t.Fatal(err)
		}
		return readBackup(t, d)
	}
	used := func(path string) error { return os.WriteFile(filepath.Join(path, "file"), []byte("mine"), 0o600) }
	for name, tc := range map[string]struct {
		prepare func(path string) error
		backup  []byte
		text    string
	}{
		"not empty":         {used, backup, "is not empty"},
		"a node's":          {func(path string) error { mustClose(t, mustOpen(t, path)); return nil }, backup, "is not empty"},
		"an interrupted":    {func(path string) error { return os.WriteFile(filepath.Join(path, unfinishedFile), nil, 0o600) }, backup, "interrupted"},
		"cut short":         {nil, backup[:len(backup)-1], "truncated"},
		"cut in its label":  {nil, backup[:10], "truncated"},
		"changed":           {nil, flipped, "damaged"},
		"with more":         {nil, append(bytes.Clone(backup), 'x'), "data after its end"},
		"another file":      {nil, bytes.Repeat([]byte("no backup "), 100), "no valid header"},
		"a snapshot's form": {nil, snapshot, "damaged"},
		"a bad row":         {nil, undecodable("rt\x00\x00k", "\x01\x03"), "decoding row"},
		"a bad response":    {nil, undecodable("rt\x00\x00k", string(completed(1, 1, "body").Append(nil))), "decoding response"},
		"a bad value":       {nil, undecodable("vt\x00\x00k", "\xff"), "corrupt data"},
		"a bad session":     {nil, undecodable("sname", "\xff"), "corrupt data"},
		"a bad decision":    {nil, undecodable("a12345678", "\xff"), "decoding decision"},
		"a bad cancel":      {nil, undecodable("xt\x00\x00k\x00o", "\xff"), "canceled owner"},
		"a bad due item":    {nil, undecodable("d1", ""), "due index"},
		"a later release's": {nil, undecodable("~", ""), "does not know such keys"},
	} {
		t.Run(name, func(t *testing.T) {
			path := t.TempDir()
			if tc.prepare != nil {
				if err := tc.prepare(path); err != nil {
					t.Fatal(err)
				}
			}
			before := listing(t, path)
			_, err := RestoreBackup(path, bytes.NewReader(tc.backup), RestoreOptions{NewCluster: newCluster})
			if err == nil || !strings.Contains(err.Error(), tc.text) {
				t.Errorf("expected %q: %v", tc.text, err)
			}
			if after := listing(t, path); after != before {
				t.Errorf("the directory contained %q, and now %q", before, after)
			}
		})
	}
}

func listing(t *testing.T, path string) string {
	t.Helper()
	var names []string
	err := filepath.WalkDir(path, func(path string, _ os.DirEntry, err error) error {
		names = append(names, path)
		return err
	})
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	return strings.Join(names, "\n")
}

// isStep reports whether an operation makes a change durable, or changes a name.
func isStep(op faultfs.Op) bool {
	return faultfs.IsSync(op) || op.Kind == errorfs.OpRename || op.Kind == errorfs.OpRemove
}

func TestRestoreTokensExhausted(t *testing.T) {
	t.Parallel()
	d := mustOpen(t, t.TempDir())
	for last, ok := range map[uint64]bool{uint64(onced.MaxToken) - TokenGap - 1: true, uint64(onced.MaxToken) - TokenGap: false} {
		commit(t, d.Table(), d.Table().Applied()+1, func(tx *Tx) {
			m := tx.Meta()
			m.ClusterID, m.LastToken = "old", last
			tx.PutMeta(m)
		})
		backup := readBackup(t, d)
		path := filepath.Join(t.TempDir(), "data")
		got, err := RestoreBackup(path, bytes.NewReader(backup), RestoreOptions{NewCluster: newCluster})
		if ok && (err != nil || got.TokensFrom >= uint64(onced.MaxToken)) || !ok && (err == nil || !strings.Contains(err.Error(), "too close to the limit")) {
			t.Errorf("last token %d: %+v, %v", last, got, err)
		}
		if _, err := os.Stat(path); !ok && !errors.Is(err, os.ErrNotExist) {
			t.Error("the failed restore has left files")
		}
	}
}

func TestVerifyBackup(t *testing.T) {
	backup := backupOf(t, 20)
	info, err := VerifyBackup(bytes.NewReader(backup))
	if err != nil || info.Bytes != int64(len(backup)) || info.Index != 21 {
		t.Errorf("%+v, %v", info, err)
	}
	for i := range backup {
		flipped := bytes.Clone(backup)
		flipped[i] ^= 0x10
		if _, err := VerifyBackup(bytes.NewReader(flipped)); err == nil {
			t.Fatalf("the change of byte %d was not noticed", i)
		}
		if i%7 == 0 {
			if _, err := VerifyBackup(bytes.NewReader(backup[:i])); !errors.Is(err, ErrDamaged) {
				t.Fatalf("cut after %d bytes: %v", i, err)
			}
		}
	}
	if _, err := VerifyBackup(bytes.NewReader(append(bytes.Clone(backup), 0))); !errors.Is(err, ErrDamaged) {
		t.Errorf("with a byte more: %v", err)
	}
	if _, err := VerifyBackup(bytes.NewReader(sourceStream(t))); !errors.Is(err, ErrDamaged) {
		t.Errorf("a snapshot: %v", err)
	}
}

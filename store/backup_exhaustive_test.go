//go:build exhaustive

package store

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/lab/faultfs"
)

// copyLive copies a directory while unneeded files are being removed from it.
func copyLive(t *testing.T, to, from string) {
	t.Helper()
	err := os.CopyFS(to, os.DirFS(from))
	for errors.Is(err, os.ErrNotExist) {
		if err = os.RemoveAll(to); err == nil {
			err = os.CopyFS(to, os.DirFS(from))
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestRestoreInterrupted makes a restore fail at each of its steps. After the error, the directory must be as before.
// A crash at the same step must leave a directory that is either empty or refused.
func TestRestoreInterrupted(t *testing.T) {
	t.Parallel()
	backup := backupOf(t, 20)
	empty, refused := 0, 0
	for n := 1; ; n++ {
		path := filepath.Join(t.TempDir(), "data")
		image := filepath.Join(t.TempDir(), "image")
		step, stopped := 0, errors.New("stopped")
		var at string
		disk := faultfs.New(vfs.Default, func(op faultfs.Op) error {
			if !isStep(op) || faultfs.InDatabase(op) {
				return nil
			}
			if step++; step != n {
				return nil
			}
			at = op.Path
			copyLive(t, image, path)
			return stopped
		})
		_, err := RestoreBackup(path, bytes.NewReader(backup), RestoreOptions{NewCluster: newCluster, FS: disk})
		if at == "" {
			if err != nil {
				t.Fatal(err)
			}
			break
		}
		if !errors.Is(err, stopped) {
			t.Errorf("step %d on %s: %v", n, at, err)
		}
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("step %d on %s: the restore left\n%s", n, at, listing(t, path))
		}
		d, err := Open(image, Options{Fatal: noFatal(t)})
		switch {
		case err == nil && d.Empty() && n <= 4: // before the directory was marked
			empty++
			mustClose(t, d)
		case err == nil && d.Table().Meta().ClusterID == newCluster.ClusterID: // after the mark was removed
			mustClose(t, d)
			checkRestored(t, image, 20)
		case errors.Is(err, ErrUnfinished):
			refused++
			_, err := RestoreBackup(image, bytes.NewReader(backup), RestoreOptions{NewCluster: newCluster})
			if err == nil || !strings.Contains(err.Error(), "interrupted") {
				t.Errorf("step %d on %s: restoring again: %v", n, at, err)
			}
		default:
			t.Errorf("step %d on %s: after a crash, Open returned %v", n, at, err)
		}
	}
	if empty == 0 || refused < 15 {
		t.Errorf("only %d crashes before the directory was marked, and %d after that", empty, refused)
	}
}

//go:build exhaustive

package store

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/lab/faultfs"
)

func TestPowerLossWhileInstalling(t *testing.T) {
	stream := sourceStream(t)
	before := func(d *Dir) {
		fill(t, d.Table(), 1, 20)
		if err := d.Table().Flush(); err != nil {
			t.Fatal(err)
		}
	}
	crashEverywhere(t, before, func(d *Dir) error { return install(d, 40, 1, stream) }, func(t *testing.T, d *Dir, done bool) {
		switch applied, newest := d.Table().Applied(), d.Snapshots().LastIndex(); {
		case applied == 50 && newest == 40: // new
		case applied == 20 && newest == 0 && !done: // old
		default:
			t.Errorf("the table is at %d, the newest snapshot at %d", applied, newest)
		}
		checkFilled(t, d.Table(), 60)
	})
}

func TestPowerLossWhileTakingASnapshot(t *testing.T) {
	crashEverywhere(t, func(d *Dir) { fill(t, d.Table(), 1, 20) },
		func(d *Dir) error { _, err := take(d, 22, 1); return err },
		func(t *testing.T, d *Dir, done bool) {
			applied, newest := d.Table().Applied(), d.Snapshots().LastIndex()
			if newest != 0 && newest != 22 || done && newest != 22 || applied < newest {
				t.Errorf("the table is at %d, the newest snapshot at %d", applied, newest)
			}
		})
}

func TestPowerLossWhileSettingTheIdentity(t *testing.T) {
	was := Identity{FormatVersion: 1, ClusterID: "c1", NodeID: "n1", ServerID: "n1/1", Phase: PhaseCreating}
	is := Identity{FormatVersion: 1, ClusterID: "c1", NodeID: "n1", ServerID: "n1/1", Phase: PhaseMember}
	before := func(d *Dir) {
		if err := d.SetIdentity(was); err != nil {
			t.Fatal(err)
		}
	}
	crashEverywhere(t, before, func(d *Dir) error { return d.SetIdentity(is) }, func(t *testing.T, d *Dir, done bool) {
		if got, ok := d.Identity(); !ok || got != is && (got != was || done) {
			t.Errorf("the identity is %+v, %v", got, ok)
		}
	})
}

// TestPowerLossWhileOpening interrupts the first open of a directory, and the open of one that is in use. It does not
// mix synced and unsynced changes: Pebble relies on file systems to keep the order of changes to a directory.
func TestPowerLossWhileOpening(t *testing.T) {
	for _, unsynced := range []int{0, 100} {
		p := newPowerLoss(unsynced)
		disk := p.disk()
		entries := makeEntries(1, 5, 1, 100)
		for _, used := range []bool{false, true} {
			var d *Dir
			p.call(t, used, func() (err error) { d, err = openMem(t, disk, noFatal(t)); return err })
			p.set(nil)
			if !used {
				if err := d.Logs().StoreLogs(entries); err != nil {
					t.Fatal(err)
				}
			}
			mustClose(t, d)
		}
		for _, o := range p.outcomes {
			d, err := openMem(t, o.disk, noFatal(t))
			if err != nil {
				t.Fatalf("%d%% unsynced, in use: %v, before %s: %v", unsynced, o.during, o.before, err)
			}
			if o.during == true {
				checkLog(t, d.Logs(), entries)
			} else if err := d.Logs().StoreLogs(entries); err != nil {
				t.Fatal(err)
			}
			fill(t, d.Table(), 1, 1)
			mustClose(t, d)
		}
	}
}

func TestPowerLossWhileEncrypting(t *testing.T) {
	for _, unsynced := range []int{0, 50, 100} {
		p := newPowerLoss(unsynced)
		d, err := openMem(t, p.disk(), noFatal(t), keyA, keyB)
		must(t, err)
		commitCards(t, d, 1, 6)
		p.call(t, uint64(6), func() error { return errors.Join(d.UseKey(keyB.ID()), d.Table().Encrypt(t.Context(), silent)) })
		commitCards(t, d, 7, 8) // appends to the rewritten manifest
		p.set(uint64(8))
		p.fail("the end")
		p.set(nil)
		mustClose(t, d)
		if len(p.outcomes) < 20 {
			t.Fatalf("only %d writes", len(p.outcomes))
		}
		for i, o := range p.outcomes {
			keys := crypt.Ring{keyB, keyA}
			if i == len(p.outcomes)-1 {
				keys = keys[:1]
			}
			again, err := openMem(t, o.disk, noFatal(t), keys...)
			if err != nil {
				t.Fatalf("%d%% unsynced, after a power loss before %s: %v", unsynced, o.before, err)
			}
			checkCards(t, again, o.during.(uint64))
			mustClose(t, again)
		}
	}
}

// TestPowerLossWhileMigrating cuts the power before every write, while the level rises and old records move or expire.
func TestPowerLossWhileMigrating(t *testing.T) {
	log := upgradeLog()
	flushedUpTo := func(d *Dir, last uint64) error {
		return errors.Join(applyUpTo(d.Table(), log, last), d.Table().Flush())
	}
	const before = upgradeEntries/3 - 2
	crashEverywhere(t, func(d *Dir) {
		if err := flushedUpTo(d, before); err != nil {
			t.Fatal(err)
		}
	}, func(d *Dir) error {
		return errors.Join(flushedUpTo(d, upgradeEntries/2), flushedUpTo(d, upgradeEntries-10),
			d.Table().db.Compact(context.Background(), []byte{0}, []byte{0xff}, false))
	}, func(t *testing.T, d *Dir, done bool) {
		if applied := d.Table().Applied(); applied < before || done && applied != upgradeEntries-10 {
			t.Errorf("the table is at entry %d", applied)
		}
		checkUpgrade(t, d.Table(), log)
		if err := applyUpTo(d.Table(), log, upgradeEntries); err != nil { // as Raft does after a start
			t.Fatal(err)
		}
		checkUpgrade(t, d.Table(), log)
	})
}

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

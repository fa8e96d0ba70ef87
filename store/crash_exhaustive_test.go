//go:build exhaustive

package store

import (
	"testing"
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

//go:build exhaustive

package store

import (
	"context"
	"errors"
	"testing"
)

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

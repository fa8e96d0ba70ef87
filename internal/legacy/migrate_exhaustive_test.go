//go:build exhaustive

package legacy_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/lab/faultfs"
	"github.com/onced/onced/store"
)

// TestInterruptedMigration lets all writes fail from some point on, as if the process had been killed. Then either the
// old files are unchanged, or no node starts until the migration is repeated.
func TestInterruptedMigration(t *testing.T) {
	t.Parallel()
	killed, outcomes := errors.New("killed"), map[string]int{}
	for n, interrupted := int64(1), true; interrupted; n++ {
		dir := oldDir(t, "n3")
		before := contents(dir)
		var writes atomic.Int64
		err := migrate(dir, store.MigrateOptions{FS: faultfs.New(vfs.Default, func(op faultfs.Op) error {
			if faultfs.IsWrite(op) && !faultfs.InDatabase(op) && writes.Add(1) >= n {
				return killed
			}
			return nil
		})})
		if interrupted = writes.Load() >= n; interrupted != (err != nil) {
			t.Fatalf("write %d of %d: got the error %v", n, writes.Load(), err)
		}
		d, err := open(dir)
		switch {
		case errors.Is(err, store.ErrNeedsMigration) && contents(dir) == before:
			outcomes["unchanged"]++
			n += 2 // These steps only fill the temporary directory.
		case errors.Is(err, store.ErrUnfinished) && strings.Contains(err.Error(), "run onced migrate again"):
			outcomes["unfinished"]++
		case err == nil:
			check(t, d.Close())
		default:
			t.Fatalf("write %d: the directory has changed, and Open returned %v", n, err)
		}
		check(t, migrate(dir, store.MigrateOptions{}))
		checkMigrated(t, dir, migrated["n3"])
	}
	if outcomes["unchanged"] < 10 || outcomes["unfinished"] < 20 {
		t.Errorf("too few interruptions: %v", outcomes)
	}
}

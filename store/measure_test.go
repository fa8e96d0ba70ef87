package store

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/onced/onced/lab/testenv"
)

func TestMeasureSyncs(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var delay time.Duration
		disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileSyncData {
				delay += 80 * time.Millisecond // The fifth sync exceeds the time limit.
				time.Sleep(delay)
			}
			return nil
		}))
		median, slowest, err := (&Dir{files: files{FS: disk, root: "/"}}).MeasureSyncs()
		if median != 240*time.Millisecond || slowest != 400*time.Millisecond || err != nil {
			t.Errorf("got %s, %s, %v", median, slowest, err)
		}
		if left, err := disk.List("/"); len(left) > 0 || err != nil {
			t.Errorf("files are left: %v, %v", left, err)
		}
	})
}

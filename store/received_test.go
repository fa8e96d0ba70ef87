package store

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/onced/onced/lab/faultfs"
)

// TestReceivedTableIsWrittenOnce verifies that a node needs space for only one copy of a table that it receives.
func TestReceivedTableIsWrittenOnce(t *testing.T) {
	stream := sourceStream(t)
	var created, linked atomic.Int32
	d := mustOpenMem(t, faultfs.New(vfs.NewMem(), func(op faultfs.Op) error {
		switch {
		case !strings.HasSuffix(op.Path, ".sst"):
		case op.Kind == errorfs.OpCreate && strings.Contains(op.Path, tmpSuffix):
			created.Add(1)
		case op.Kind == errorfs.OpLink:
			linked.Add(1)
		}
		return nil
	}))
	if err := install(d, 40, 1, stream); err != nil {
		t.Fatal(err)
	}
	if created.Load() == 0 || created.Load() != linked.Load() {
		t.Errorf("%d files of the table were written, and %d linked", created.Load(), linked.Load())
	}
	checkFilled(t, d.Table(), 60)
}

func TestDiskFillsWhileReceiving(t *testing.T) {
	stream := sourceStream(t)
	var free atomic.Uint64
	free.Store(1 << 29)
	d := mustOpenMem(t, faultfs.WithUsage(vfs.NewMem(), func() (uint64, uint64) { return free.Load(), 1 << 30 }))
	sink, err := d.Snapshots().Create(1, 40, 1, oneServer, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer sink.Cancel()
	if _, err := sink.Write(stream[:len(stream)/4]); err != nil {
		t.Fatal(err)
	}
	free.Store(1 << 20)
	if _, err := sink.Write(stream[len(stream)/4:]); !errors.Is(err, ErrNoSpace) {
		t.Errorf("got %v, want ErrNoSpace", err)
	}
}

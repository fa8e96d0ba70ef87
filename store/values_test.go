package store

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/fsm"
)

// TestDamagedSession verifies that a damaged session is an error, so that the node stops.
func TestDamagedSession(t *testing.T) {
	d, err := openMem(t, vfs.NewMem(), noFatal(t))
	if err != nil {
		t.Fatal(err)
	}
	defer mustClose(t, d)
	if err := d.Table().db.Set(sessionKey(nil, "s"), []byte{77}, pebble.NoSync); err != nil {
		t.Fatal(err)
	}
	if _, err := d.Table().Begin().Session("s"); !errors.Is(err, fsm.ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
}

package store

import (
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestLogLength(t *testing.T) {
	if small, large := maxLogEntries(64<<20), maxLogEntries(64<<30); small != 1<<24 || large != 1<<30 {
		t.Errorf("the limits for caches of 64 MiB and 64 GiB are %d and %d entries", small, large)
	}
	d := mustOpenMem(t, vfs.NewMem())
	for i := range uint64(10) { // Each entry fills a segment.
		mustStore(t, d, makeEntries(i+1, i+1, 1, 60<<10))
	}
	if err := errors.Join(d.CheckLogLength(), d.Logs().checkLength(10, 100)); err != nil {
		t.Error(err)
	}
	if err := d.Logs().checkLength(9, 100); err == nil || !strings.Contains(err.Error(), "9 entries") {
		t.Errorf("got %v, want an error about the entries", err)
	}
	if err := d.Logs().checkLength(10, 16); err == nil || !strings.Contains(err.Error(), "16 files") {
		t.Errorf("got %v, want an error about the files", err)
	}
}

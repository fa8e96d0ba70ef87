package store

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

type tenMiBFree struct{ vfs.FS }

func (tenMiBFree) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: 10 << 20, TotalBytes: 256 << 20}, nil
}

func TestConcurrentWritesDoNotShareSpace(t *testing.T) {
	b := &ballast{files: files{FS: tenMiBFree{vfs.NewMem()}}}
	done := b.claim(8 << 20)
	if b.makeRoom(2<<20, 0) {
		t.Error("a write can take the room of a segment that is being allocated")
	}
	if done(); !b.makeRoom(2<<20, 0) {
		t.Error("the claim outlasts its write")
	}
}

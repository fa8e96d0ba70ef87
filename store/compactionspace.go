package store

import (
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// compactionPause follows a compaction that did not fit. Pebble would repeat one of L0 at once.
const compactionPause = 3 * time.Second

func (b *ballast) sinceRefusal() time.Duration {
	return time.Since(time.UnixMilli(b.refusedAt.Load())).Abs() // The clock can be set back.
}

// compactionFS ends a compaction with ErrNoSpace before it fills the disk. Half of the ballast remains for the log and for
// flushes, which cannot wait.
//
// It must be on top of all buffers. They would repeat the error in Sync, after which Pebble leaves the file open, and its
// space in use.
type compactionFS struct {
	vfs.FS
	ballast *ballast
}

func (f compactionFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, category)
	if err != nil || f.ballast == nil || category != "pebble-compaction" {
		return file, err
	}
	time.Sleep(compactionPause - f.ballast.sinceRefusal())
	return compactionFile{file, f.ballast}, nil
}

type compactionFile struct {
	vfs.File
	ballast *ballast
}

func (f compactionFile) Write(p []byte) (int, error) {
	if !f.ballast.makeRoom(int64(len(p))+slackBytes, ballastPieces/2) { // The buffers may hold earlier writes.
		f.ballast.refusedAt.Store(time.Now().UnixMilli())
		return 0, ErrNoSpace
	}
	return f.File.Write(p)
}

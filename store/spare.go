package store

import (
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	spareFile = "next" + tmpSuffix
	// The spare is written in steps, because a burst would delay the log's syncs. That also limits the zeros to 16 MB per
	// second, so that they take little from a log that needs the disk's bandwidth.
	spareStep  = 256 << 10
	sparePause = 16 * time.Millisecond
	// sparePage is the size of one write. Linux would cache a larger one as a unit, and report each append as a write of all of it.
	sparePage = 4 << 10
)

// spare is a file of zeros that becomes the log's next segment.
//
// The first write to a block that is only allocated changes the file's metadata, so its sync must also commit the file
// system's journal. Overwriting a block needs just one flush. Old segments are not reused for this, because erased bytes
// must leave the disk. The log never waits for the spare. If it is not ready, the log allocates a segment instead.
type spare struct {
	mu    sync.Mutex // held while the file is written
	ready bool
}

// prepareSpare begins to write the spare, unless it exists. The caller holds writes.
func (l *LogStore) prepareSpare() {
	// Other file systems, such as btrfs and ZFS, allocate a new block for every write anyway.
	if kind := l.files.ballast.fileSystem(); kind != ext4Magic && kind != xfsMagic {
		return
	}
	if l.spare.mu.TryLock() {
		l.background.Go(func() {
			defer l.spare.mu.Unlock()
			if !l.spare.ready {
				l.spare.ready = l.writeSpare() == nil // If the disk is broken, the log's next write reports it.
			}
		})
	}
}

// writeSpare fills the spare with zeros. It stops if the log closes or the disk is nearly full.
// If it fails, it removes the file.
func (l *LogStore) writeSpare() error {
	path, zeros := l.files.path(logDir, spareFile), make([]byte, sparePage)
	err := l.files.writeInSteps(path, l.segmentSize, spareStep, func(to vfs.File, written, n int64) error {
		time.Sleep(sparePause)
		if l.closing.Load() || l.files.guard.err() != nil {
			return ErrClosed
		}
		err := l.files.reserveSpace(maxMinSpace)
		// Use WriteAt, because Write would check the free space for every page.
		for end := written + n; written < end && err == nil; written += sparePage {
			_, err = to.WriteAt(zeros, written)
		}
		return err
	})
	if err != nil {
		_ = l.files.Remove(path)
	}
	return err
}

// takeSpare renames the spare, so that createSegment uses it instead of a new file.
// It does nothing if the spare is not ready.
func (l *LogStore) takeSpare(number uint64) {
	if !l.spare.mu.TryLock() {
		return
	}
	defer l.spare.mu.Unlock()
	if l.spare.ready {
		l.spare.ready = false
		_ = l.files.Rename(l.files.path(logDir, spareFile), l.files.path(logDir, segmentName(number)+tmpSuffix))
	}
}

// removeSpare removes the spare of a closed log. If that fails, the next Open removes it.
func (l *LogStore) removeSpare() {
	if l.spare.ready && l.files.guard.err() == nil {
		_ = l.files.Remove(l.files.path(logDir, spareFile))
	}
}

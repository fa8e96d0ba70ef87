package store

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	maxBallast    = 64 << 20
	ballastPieces = 4
	// slackBytes stay free for the small writes that do not call makeRoom, such as directories and Raft's vote.
	slackBytes = 1 << 20
)

// The types that statfs reports.
const (
	btrfsMagic = 0x9123683e
	ext4Magic  = 0xef53
	xfsMagic   = 0x58465342
)

// ballast is disk space that a node sets aside, because expiring keys takes space before it frees any. It is released in
// pieces, and only for a write, so that a program that is filling the disk does not get all of it.
//
// The pieces have allocated blocks but no length, so copies of the directory do not grow. They are temporary files, which
// Open removes in every release. That gives a node the room to start on a full disk.
type ballast struct {
	files     files        // its FS does not call makeRoom
	refusedAt atomic.Int64 // when a compaction last failed for lack of space, in Unix milliseconds
	claimed   atomic.Int64 // by the writes in progress
	isLow     atomic.Bool  // from Space.Low until Space.Enough

	mu     sync.Mutex
	pieces uint64 // how many exist
}

func (b *ballast) nextPath() string {
	return b.files.path(fmt.Sprint("ballast-", b.pieces, tmpSuffix))
}

// fileSystem returns the type of the data directory's file system, or 0 if it is not known.
func (b *ballast) fileSystem() uint32 {
	var disk syscall.Statfs_t
	if b != nil && b.files.FS == vfs.Default {
		_ = syscall.Statfs(b.files.root, &disk)
	}
	return uint32(disk.Type)
}

// KeepBallast sets aside a third of the disk, but at most 64 MiB, for when the disk is full. A node calls it regularly, to
// take back what writes have used. It does nothing with Options.FS.
//
// The result is like that of Space, but what the ballast or a compaction still needs does not count as free.
func (d *Dir) KeepBallast() (Space, error) {
	b := d.files.ballast
	b.mu.Lock()
	defer b.mu.Unlock()
	s, err := d.Space()
	if err != nil || b.files.FS != vfs.Default {
		return s, err
	}
	size := min(s.Total/3, maxBallast) / ballastPieces
	// Leave room for the writes in progress, plus the size of one piece for later writes.
	need := 2 * size
	if b.fileSystem() == btrfsMagic {
		// btrfs reports new pieces as free for up to 30 seconds, and needs space even to overwrite a file. So the free space
		// must hold the whole ballast, and as much again for later writes.
		need *= ballastPieces
	}
	for b.pieces < ballastPieces && s.Free >= need+uint64(b.claimed.Load()) {
		file, err := b.files.Create(b.nextPath(), vfs.WriteCategoryUnspecified)
		if err != nil {
			break
		}
		err = errors.Join(file.Preallocate(0, int64(size)), file.Close())
		if err != nil && !errors.Is(err, errors.ErrUnsupported) {
			break // The next call tries again.
		}
		b.pieces++
		s.Free -= size
	}
	s.Free -= min(s.Free, (ballastPieces-b.pieces)*size)
	if b.sinceRefusal() < 2*compactionPause { // The next attempt will take all that is free again.
		s.Free = 0
	}
	if s.Low() || s.Enough() {
		b.isLow.Store(s.Low())
	}
	return s, nil
}

// claim makes room for a write, and keeps concurrent writes from counting on the same room until done is called.
func (b *ballast) claim(bytes int64) (done func()) {
	if b == nil {
		return func() {}
	}
	b.claimed.Add(bytes)
	b.makeRoom(0, 0)
	return func() { b.claimed.Add(-bytes) }
}

// makeRoom releases pieces until a write fits or only keep are left. It reports whether the write may fit.
func (b *ballast) makeRoom(bytes int64, keep uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for {
		s, err := b.files.space()
		if err != nil || s.Total == 0 || s.Free >= uint64(bytes+b.claimed.Load())+slackBytes {
			return true
		}
		if b.pieces <= keep {
			return false
		}
		b.pieces--
		_ = b.files.Remove(b.nextPath()) // If the disk is broken, the write reports it.
	}
}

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

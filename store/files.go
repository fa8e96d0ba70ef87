package store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/store/internal/cryptfs"
)

// tmpSuffix marks unfinished files. They are never read, and the next Open removes them.
const tmpSuffix = ".tmp"

// files is a file system, the data directory on it, and the guard that watches it. All files except LOCK and Raft's
// term and vote go through it.
type files struct {
	vfs.FS
	root  string
	guard *guard
	crypt *cryptfs.FS // has the keys, and encrypts on top of FS

	ballast *ballast // nil outside of an open Dir
}

func (f files) path(elem ...string) string {
	return f.PathJoin(append([]string{f.root}, elem...)...)
}

// replace replaces a file atomically and durably. A crash leaves the old or the new content.
func (f files) replace(path string, data []byte) error {
	if err := f.writeSynced(path+tmpSuffix, data); err != nil {
		return err
	}
	return f.publish(path)
}

// publish durably renames path.tmp to path. The content of the file must already be durable.
func (f files) publish(path string) error {
	if err := f.Rename(path+tmpSuffix, path); err != nil {
		return fmt.Errorf("renaming %s: %w", path+tmpSuffix, err)
	}
	return f.syncDir(f.PathDir(path))
}

// writeSynced writes a file and syncs its content, but not its directory.
func (f files) writeSynced(path string, data []byte) error {
	return f.writeFile(path, func(file vfs.File) error {
		_, err := file.Write(data)
		return err
	})
}

// writeFile creates a file, fills it, and syncs its content.
func (f files) writeFile(path string, fill func(vfs.File) error) error {
	file, err := f.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("creating %s: %w", path, err)
	}
	if err = fill(file); err == nil {
		err = file.Sync()
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return fmt.Errorf("writing %s: %w", path, err)
	}
	return nil
}

// writeInSteps is like writeFile, but sends each step to the disk, because one large sync would delay those of other files.
func (f files) writeInSteps(path string, size, step int64, write func(to vfs.File, written, n int64) error) error {
	return f.writeFile(path, func(file vfs.File) error {
		for written := int64(0); written < size; written += step {
			if written > 0 {
				if _, err := file.SyncTo(written); err != nil {
					return err
				}
			}
			if err := write(file, written, min(step, size-written)); err != nil {
				return err
			}
		}
		return nil
	})
}

// syncDir makes the names in a directory durable.
func (f files) syncDir(path string) error {
	dir, err := f.OpenDir(path)
	if err != nil {
		return fmt.Errorf("opening directory %s: %w", path, err)
	}
	if err := errors.Join(dir.Sync(), dir.Close()); err != nil {
		return fmt.Errorf("syncing directory %s: %w", path, err)
	}
	return nil
}

// makeDir durably creates a directory in the data directory, and removes unfinished files from it.
func (f files) makeDir(name string) error {
	if err := f.MkdirAll(f.path(name), 0o700); err != nil {
		return fmt.Errorf("creating directory %s: %w", f.path(name), err)
	}
	if err := f.removeUnfinished(f.path(name)); err != nil {
		return err
	}
	return f.syncDir(f.PathDir(f.path(name)))
}

// read returns a file's content, or fs.ErrNotExist.
func (f files) read(path string) ([]byte, error) {
	file, err := f.Open(path)
	if err != nil {
		return nil, fmt.Errorf("opening %s: %w", path, err)
	}
	data, err := io.ReadAll(file)
	if err = errors.Join(err, file.Close()); err != nil {
		return nil, fmt.Errorf("reading %s: %w", path, err)
	}
	return data, nil
}

func (f files) exists(path string) (bool, error) {
	_, err := f.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// removeUnfinished removes what a crash left unfinished in a directory (raft#714).
func (f files) removeUnfinished(dir string) error {
	names, err := f.List(dir)
	if err != nil {
		return fmt.Errorf("listing %s: %w", dir, err)
	}
	for _, name := range names {
		if !strings.HasSuffix(name, tmpSuffix) {
			continue
		}
		if err := f.RemoveAll(f.PathJoin(dir, name)); err != nil {
			return fmt.Errorf("removing unfinished %s: %w", f.PathJoin(dir, name), err)
		}
	}
	return nil
}

// ErrNoSpace means that a write would leave too little free space on the disk.
var ErrNoSpace = errors.New("not enough free disk space")

// Space is the space on the disk of a data directory, in bytes.
type Space struct {
	Free  uint64 // available to this process
	Total uint64
	Min   uint64 // what should stay free: a twentieth of the disk, but at most 256 MiB
}

const maxMinSpace = 256 << 20

// Low reports whether the free space is below the minimum.
func (s Space) Low() bool { return s.Free < s.Min }

// Enough reports whether the free space is well above the minimum. A node that was low on space waits for this, so
// that its state does not flap.
func (s Space) Enough() bool { return s.Free >= s.Min+s.Min/4 }

// Space returns the space on the data directory's disk.
func (d *Dir) Space() (Space, error) { return d.files.space() }

func (f files) space() (Space, error) {
	usage, err := f.GetDiskUsage(f.root)
	if errors.Is(err, vfs.ErrUnsupported) { // a file system in memory
		return Space{Free: 1 << 62, Total: 1 << 62, Min: maxMinSpace}, nil
	}
	if err != nil {
		return Space{}, fmt.Errorf("reading the free space on the disk of %s: %w", f.root, err)
	}
	return Space{Free: usage.AvailBytes, Total: usage.TotalBytes, Min: min(usage.TotalBytes/20, maxMinSpace)}, nil
}

// reserveSpace returns ErrNoSpace if writing the given number of bytes would leave too little free space.
func (f files) reserveSpace(bytes int64) error {
	s, err := f.space()
	if err != nil {
		return err
	}
	if need := s.Min + uint64(max(bytes, 0)); s.Free < need {
		return fmt.Errorf("%w: the disk of %s has %d bytes of free space, but %d are required", ErrNoSpace, f.root, s.Free, need)
	}
	return nil
}

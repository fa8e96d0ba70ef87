package store

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/internal/disk"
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

const lockFile = "LOCK"

// isOurs reports whether the store creates a file with that name at the top of a data directory. Operators keep other
// files there, such as secrets, and a volume has its lost+found.
func isOurs(name string) bool {
	name = strings.TrimSuffix(name, tmpSuffix)
	_, isTable := tableNumber(name)
	return isTable || slices.ContainsFunc([]string{
		lockFile, identityFile, addressFile, currentFile, unfinishedFile, commitMarkFile, raftDir, snapshotsDir,
		string(NoteTerms) + "-*.json", string(NoteLostEntries) + "-*.json", string(NoteLossReports) + "-*.json", "kept-*.backup",
		string(NotePurged) + "-*.json", "ballast-[0-9]",
		"unconfirmed.json", // Only release 1.3.0 writes it.
	}, func(pattern string) bool {
		ok, _ := filepath.Match(pattern, name)
		return ok
	})
}

// checkReadable opens each file of the data directory once. Pebble opens most of its files only when a request needs
// them, and a link to a volume that is not mounted would look like a file that is lost.
func checkReadable(path string) error {
	return fs.WalkDir(os.DirFS(path), ".", func(name string, entry fs.DirEntry, _ error) error {
		if name != "." && (!isOurs(strings.SplitN(name, "/", 2)[0]) || strings.HasSuffix(name, tmpSuffix)) {
			return skip(entry)
		}
		file, err := os.Open(filepath.Join(path, name))
		if err != nil {
			return fmt.Errorf("opening %s: %w", path, err)
		}
		return file.Close()
	})
}

// skip returns what makes fs.WalkDir pass over an entry.
func skip(entry fs.DirEntry) error {
	if entry.IsDir() {
		return fs.SkipDir
	}
	return nil
}

// keepOwner gives root's files to the user who runs the node, if this process runs as root. Otherwise, the node could
// not start after a command with sudo.
//
// That user has created LOCK. If root has, a command takes the owner of the directory, which may be new or a copy. A
// node does not: it usually runs as root in a container then, on a directory of some user of the host.
func keepOwner(path string, work Work) error {
	if os.Geteuid() != 0 {
		return nil
	}
	root, err := os.OpenRoot(path)
	if err != nil {
		return err
	}
	defer root.Close()
	owner, err := statIn(root, lockFile)
	if err == nil && owner.Uid == 0 && work != "" {
		owner, err = statIn(root, ".")
	}
	if err != nil || owner.Uid == 0 {
		return err
	}
	return fs.WalkDir(root.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		if name == "." {
			return err
		}
		if !isOurs(strings.SplitN(name, "/", 2)[0]) {
			return skip(entry)
		}
		var file *syscall.Stat_t
		if err == nil {
			file, err = statIn(root, name)
		}
		// A file with a second name may be one of root's from elsewhere.
		if err == nil && file.Uid == 0 && (entry.IsDir() || file.Nlink == 1) {
			err = root.Lchown(name, int(owner.Uid), int(owner.Gid))
		}
		if errors.Is(err, fs.ErrNotExist) { // Pebble removes files in the background.
			return nil
		}
		return err
	})
}

func statIn(root *os.Root, name string) (*syscall.Stat_t, error) {
	info, err := root.Lstat(name)
	if err != nil {
		return nil, err
	}
	return info.Sys().(*syscall.Stat_t), nil
}

// keepOwner only warns about a failure, because root can lack the right to change owners, in a container or on NFS.
func (d *Dir) keepOwner() {
	if err := keepOwner(d.files.root, d.work); err != nil {
		d.log.Warn("new files in the data directory belong to root; run chown before another user starts the node",
			"dir", d.files.root, "error", err)
	}
}

// MeasureSyncs appends small blocks to a temporary file, and returns how long it took to make one durable. It writes so
// little that it can run while the node serves. Calls must not overlap.
func (d *Dir) MeasureSyncs() (median, slowest time.Duration, err error) {
	const maxSyncs, maxTime = 31, time.Second
	defer func() { err = disk.ExplainIn(d.files.root, err) }()
	var times []time.Duration
	var total time.Duration
	err = d.syncBlocks("measure", func(took time.Duration) bool {
		times, total = append(times, took), total+took
		return len(times) < maxSyncs && total < maxTime
	})
	if err != nil {
		return 0, 0, err
	}
	slices.Sort(times)
	return times[len(times)/2], times[len(times)-1], nil
}

// Probe makes one small block durable in a temporary file, so that the caller can time the disk. Calls must not overlap.
func (d *Dir) Probe() error {
	return d.syncBlocks("speed", func(time.Duration) bool { return false })
}

// syncBlocks appends blocks to a temporary file and makes each durable, until more returns false.
func (d *Dir) syncBlocks(name string, more func(took time.Duration) bool) (err error) {
	path := d.files.path(name + tmpSuffix)
	file, err := d.files.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close(), d.files.Remove(path)) }()
	block := make([]byte, 4096)
	rand.Read(block) // Some file systems do not store zeros.
	for {
		start := time.Now()
		if _, err := file.Write(block); err != nil {
			return err
		}
		if err := file.SyncData(); err != nil || !more(time.Since(start)) {
			return err
		}
	}
}

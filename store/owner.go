package store

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

const lockFile = "LOCK"

// isOurs reports whether the store creates a file with that name at the top of a data directory. Operators keep other
// files there, such as secrets, and a volume has its lost+found.
func isOurs(name string) bool {
	name = strings.TrimSuffix(name, tmpSuffix)
	_, isTable := tableNumber(name)
	return isTable || slices.ContainsFunc([]string{
		lockFile, identityFile, addressFile, currentFile, unfinishedFile, commitMarkFile, raftDir, snapshotsDir,
		string(NoteTerms) + "-*.json", string(NoteLostEntries) + "-*.json", string(NoteLossReports) + "-*.json", "kept-*.backup",
		string(NotePurged) + "-*.json", unconfirmedFile, "ballast-[0-9]",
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

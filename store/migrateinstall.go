package store

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// install replaces the old files with those in stagedDir. It can be repeated after an interruption at any point: a file in
// the data directory is old for as long as stagedDir has one with its name.
func (m *Migration) install() error {
	f := m.files
	if err := f.MkdirAll(f.path(replacedDir), 0o700); err != nil {
		return err
	}
	names, err := f.List(f.root)
	if err != nil {
		return err
	}
	for _, name := range names {
		if n, ok := tableNumber(name); ok && n != 1 { // The new table is the first one.
			if err := f.move(name, f.root, f.path(replacedDir)); err != nil {
				return err
			}
		}
	}
	for _, name := range []string{tableName(1), currentFile, snapshotsDir, raftDir, identityFile} {
		staged, err := f.exists(f.path(stagedDir, name))
		if staged {
			err = f.move(name, f.root, f.path(replacedDir))
		}
		if staged && err == nil {
			err = f.move(name, f.path(stagedDir), f.root)
		}
		if err != nil {
			return err
		}
	}
	d, err := openLocked(f.root, m.openOptions(), nil)
	if err != nil {
		return err
	}
	if err := d.Close(); err != nil {
		return err
	}
	if err := f.RemoveAll(f.path(replacedDir)); err != nil {
		return err
	}
	if err := m.keepOwner(); err != nil {
		return fmt.Errorf("setting the owner of the new files: %w", err)
	}
	return f.finishWork()
}

// move durably moves a file to another directory, if it exists.
func (f files) move(name, from, to string) error {
	if err := f.Rename(f.PathJoin(from, name), f.PathJoin(to, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(f.syncDir(to), f.syncDir(from))
}

// keepOwner gives the new files to the user who runs the node, if root runs the migration. That user has created LOCK,
// unless the directory is a copy without it.
func (m *Migration) keepOwner() error {
	if os.Geteuid() != 0 {
		return nil
	}
	root, err := os.OpenRoot(m.files.root)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, model := range []string{"LOCK", "."} {
		info, err := root.Lstat(model)
		if err != nil {
			return err
		}
		owner := info.Sys().(*syscall.Stat_t)
		if owner.Uid == 0 {
			continue
		}
		return fs.WalkDir(root.FS(), ".", func(path string, _ fs.DirEntry, err error) error {
			switch {
			case path == "lost+found":
				return fs.SkipDir
			case err != nil || path == ".":
				return err
			}
			return root.Lchown(path, int(owner.Uid), int(owner.Gid))
		})
	}
	return nil
}

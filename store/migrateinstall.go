package store

import (
	"errors"
	"fmt"
	"io/fs"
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
	if err := keepOwner(f.root, WorkMigrate); err != nil {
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

package cryptfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/internal/crypt"
)

// File describes a table or a manifest.
type File struct {
	Path    string
	Key     crypt.ID
	Bytes   int64 // on disk
	Writing bool  // it is a table that is not complete yet
}

// Files returns the manifests and then the tables in a directory, each in the order of their names. It needs no keys.
func (f *FS) Files(dir string) (files []File, err error) {
	names, err := f.List(dir)
	if err != nil {
		return nil, fmt.Errorf("listing %s: %w", dir, err)
	}
	slices.Sort(names)
	for _, kind := range []func(string) bool{IsManifest, isTable} {
		for _, name := range names {
			if !kind(name) {
				continue
			}
			switch file, err := f.describe(f.PathJoin(dir, name)); {
			case errors.Is(err, fs.ErrNotExist): // Pebble has removed it.
			case err != nil:
				return nil, err
			case file.Bytes > 0 || file.Writing:
				files = append(files, file)
			}
		}
	}
	return files, nil
}

func (f *FS) describe(path string) (File, error) {
	f.mu.Lock()
	w := f.writers[path]
	f.mu.Unlock()
	if w != nil { // Its header may still be in a buffer.
		return File{Path: path, Key: w.key, Writing: true}, nil
	}
	raw, err := f.FS.Open(path)
	if err != nil {
		return File{}, err
	}
	info, errStat := raw.Stat()
	start, errRead := peek(raw)
	id, errKey := KeyOf(start)
	if err := errors.Join(errStat, errRead, errKey, raw.Close()); err != nil {
		return File{}, fmt.Errorf("reading %s: %w", path, err)
	}
	return File{Path: path, Key: id, Bytes: info.Size()}, nil
}

// Rewrite durably replaces a manifest or a complete table with one that has the same content and the given key. Open handles
// switch to the new file, and other links keep the old one. It creates the file tmp on the way, which a crash can leave. It does
// nothing if the file has been removed.
func (f *FS) Rewrite(path, tmp string, key *crypt.Key) error {
	rewrite := f.rewriteManifest
	if isTable(path) {
		rewrite = f.rewriteTable
	}
	err := rewrite(path, tmp, key)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if err = errors.Join(err, f.FS.RemoveAll(tmp)); err != nil {
		return fmt.Errorf("encrypting %s: %w", path, err)
	}
	return nil
}

// syncStep limits how much a rewrite syncs at once, because that would delay Raft's log.
const syncStep = 1 << 20

func (f *FS) rewriteTable(path, tmp string, key *crypt.Key) error {
	old, err := f.openTable(path, vfs.SequentialReadsOption)
	if err != nil {
		return err
	}
	defer old.raw.Close() // It frees the file's space, so mu must not be held.
	raw, err := f.FS.Create(tmp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	w, err := newTableWriter(raw, key)
	buffer := make([]byte, syncStep)
	for offset := int64(0); offset < old.info.size && err == nil; offset += syncStep {
		part := buffer[:min(syncStep, old.info.size-offset)]
		if _, err = io.ReadFull(io.NewSectionReader(old, offset, syncStep), part); err == nil {
			_, err = w.Write(part)
		}
		if err == nil && offset > 0 {
			_, err = w.SyncTo(offset)
		}
	}
	if err := errors.Join(err, w.Close()); err != nil {
		return err
	}
	if err := f.replaceTable(path, tmp); err != nil {
		return err
	}
	return f.syncDirOf(path)
}

func (f *FS) replaceTable(path, tmp string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, err := f.FS.Stat(path); err != nil {
		return err
	}
	if err := f.FS.Rename(tmp, path); err != nil {
		return err
	}
	for r, readerPath := range f.readers {
		if readerPath != path {
			continue
		}
		t, err := f.openTable(path, r.options...)
		if err == nil {
			err = r.swap(t).Close()
		}
		if err != nil { // The other readers keep the old file, which has the same content.
			return err
		}
	}
	return nil
}

// rewriteManifest holds mu throughout, which is short, because a manifest is small.
func (f *FS) rewriteManifest(path, tmp string, key *crypt.Key) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	w := f.manifests[path]
	if w != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
	}
	old, err := f.openManifest(path)
	if err != nil {
		return err
	}
	raw, err := f.FS.Create(tmp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	out, err := newManifest(raw, key)
	if err == nil {
		_, err = io.Copy(out, old)
	}
	if err == nil {
		err = raw.Sync()
	}
	if err == nil {
		err = f.FS.Rename(tmp, path)
	}
	if err != nil {
		return errors.Join(err, raw.Close())
	}
	err = f.syncDirOf(path)
	if w != nil {
		// If the new name is not durable, neither are later writes.
		raw, w.out, w.err = w.out.raw, out, errors.Join(w.err, err)
	}
	return errors.Join(err, raw.Close())
}

func (f *FS) syncDirOf(path string) error {
	dir, err := f.OpenDir(f.PathDir(path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

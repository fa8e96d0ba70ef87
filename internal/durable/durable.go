// Package durable makes changes to directories survive a power loss.
package durable

import (
	"errors"
	"io"
	"os"
	"path/filepath"
)

// MkdirAll creates a directory and its missing parents with mode 0700, and makes their names durable.
func MkdirAll(path string) error {
	if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	parent := filepath.Dir(path)
	if err := MkdirAll(parent); err != nil {
		return err
	}
	if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	return SyncDir(parent)
}

// SyncDir makes the names in a directory durable.
func SyncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// SyncOften returns a writer for a large file, which syncs it every few megabytes. One large sync would delay the writes
// of a node on the same disk. The caller must still sync the file at the end.
func SyncOften(file *os.File) io.Writer { return &oftenSynced{file: file} }

type oftenSynced struct {
	file     *os.File
	unsynced int
}

func (w *oftenSynced) Write(p []byte) (int, error) {
	const step = 8 << 20
	n, err := w.file.Write(p)
	if w.unsynced += n; w.unsynced >= step && err == nil {
		w.unsynced, err = 0, w.file.Sync()
	}
	return n, err
}

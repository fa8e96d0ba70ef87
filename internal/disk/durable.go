package disk

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"
)

// This file makes changes to directories survive a power loss.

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

// ReplaceFile writes a file, so that a crash or a concurrent reader finds either its old or its new content. The file is
// private until setAccess gives it an owner and a mode, which happens before it gets its name.
func ReplaceFile(path string, content []byte, setAccess func(*os.File) error) error {
	dir := filepath.Dir(path)
	next, err := os.CreateTemp(dir, "."+filepath.Base(path)+"-*")
	if err != nil {
		return err
	}
	_, err = next.Write(content)
	err = errors.Join(err, setAccess(next), next.Sync(), next.Close())
	if err == nil {
		err = os.Rename(next.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(next.Name()))
	}
	return SyncDir(dir)
}

// Writer writes a large file, and syncs it every few megabytes, because one large sync would delay the writes of a node on
// the same disk. It goes on writing during a sync, so that a slow disk costs little time. The caller must call Wait, and
// then sync the rest of the file.
type Writer struct {
	File interface {
		io.Writer
		Sync() error
	}

	unsynced int // bytes
	syncing  sync.WaitGroup
	err      error // of a sync
}

func (w *Writer) Write(p []byte) (int, error) {
	const step = 8 << 20
	if w.unsynced >= step {
		if err := w.Wait(); err != nil {
			return 0, err
		}
		w.unsynced = 0
		w.syncing.Go(func() { w.err = w.File.Sync() })
	}
	w.unsynced += len(p)
	return w.File.Write(p)
}

// Wait waits for the last sync, and returns its error, which the system would not report to the next sync.
func (w *Writer) Wait() error {
	w.syncing.Wait()
	return w.err
}

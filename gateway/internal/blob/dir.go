package blob

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/onced/onced/internal/disk"
)

// Dir is a Store in a directory, which several gateways can share. It has a folder for each hour, and a
// folder named tmp for incomplete files.
type Dir struct{ path string }

const (
	tmpFolder = "tmp"
	// abandonedAfter is the age at which an incomplete file is deleted. No response takes that long.
	abandonedAfter = 48 * time.Hour
)

// OpenDir returns the Store in path. It creates the directory if necessary, and writes a file to verify that
// the directory can be used.
func OpenDir(path string) (*Dir, error) {
	d := &Dir{path: path}
	if err := disk.MkdirAll(filepath.Join(path, tmpFolder)); err != nil {
		return nil, fmt.Errorf("creating the blob directory: %w", err)
	}
	w, err := d.create("")
	if err != nil {
		return nil, err
	}
	defer w.Abort()
	if err := w.file.Sync(); err != nil {
		return nil, fmt.Errorf("writing to the blob directory: %w", err)
	}
	return d, nil
}

func (d *Dir) file(n Name) string { return filepath.Join(d.path, filepath.FromSlash(string(n))) }

// Create implements Store.
func (d *Dir) Create(_ context.Context, n Name) (Writer, error) { return d.create(d.file(n)) }

func (d *Dir) create(final string) (*dirWriter, error) {
	f, err := os.CreateTemp(filepath.Join(d.path, tmpFolder), "blob-") // with mode 0600
	if err != nil {
		return nil, fmt.Errorf("creating a blob: %w", err)
	}
	return &dirWriter{dir: d, file: f, final: final}, nil
}

// Open implements Store.
func (d *Dir) Open(_ context.Context, n Name) (io.ReadSeekCloser, error) {
	f, err := os.Open(d.file(n))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, ErrNotFound
	case err != nil:
		return nil, fmt.Errorf("opening a blob: %w", err)
	}
	return f, nil
}

// remove deletes a file. It returns false if the file does not exist, for example because another gateway has
// deleted it.
func remove(path string) (bool, error) {
	err := os.Remove(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("deleting a blob: %w", err)
	}
	return err == nil, nil
}

// dirWriter writes a file and renames it when it is complete.
type dirWriter struct {
	dir   *Dir
	file  *os.File
	final string // path after the rename
	ended bool
}

// Write implements Writer.
func (w *dirWriter) Write(p []byte) (int, error) {
	n, err := w.file.Write(p)
	if err != nil {
		err = fmt.Errorf("writing a blob: %w", err)
	}
	return n, err
}

// Commit implements Writer. The file is durable before it gets its final name, and the name is durable before
// Commit returns.
func (w *dirWriter) Commit(context.Context) error {
	defer w.Abort()
	if err := w.file.Sync(); err != nil {
		return fmt.Errorf("syncing a blob: %w", err)
	}
	folder := filepath.Dir(w.final)
	if err := os.Mkdir(folder, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("creating a folder for blobs: %w", err)
	}
	if err := syncFolder(w.dir.path); err != nil { // the folder may exist but not be synced
		return err
	}
	if err := os.Rename(w.file.Name(), w.final); err != nil {
		return fmt.Errorf("renaming a blob: %w", err)
	}
	w.ended = true
	w.file.Close()
	if err := syncFolder(folder); err != nil {
		_, removeErr := remove(w.final)
		return errors.Join(err, removeErr)
	}
	return nil
}

// Abort implements Writer.
func (w *dirWriter) Abort() {
	if !w.ended {
		w.ended = true
		w.file.Close()
		os.Remove(w.file.Name())
	}
}

func syncFolder(path string) error {
	if err := disk.SyncDir(path); err != nil {
		return fmt.Errorf("syncing a folder for blobs: %w", err)
	}
	return nil
}

// Sweep implements Store. It ignores files and folders that are not blobs.
func (d *Dir) Sweep(ctx context.Context, now time.Time) (int, error) {
	folders, err := os.ReadDir(d.path)
	if err != nil {
		return 0, fmt.Errorf("sweeping the blobs: %w", err)
	}
	count := 0
	var errs []error
	for _, folder := range folders {
		due, err := ParseHour(folder.Name())
		if err != nil || !due.Before(now) {
			continue
		}
		path := filepath.Join(d.path, folder.Name())
		n, err := d.sweepFolder(ctx, path, time.Time{})
		count, errs = count+n, append(errs, err)
		os.Remove(path) // if it is empty
	}
	_, err = d.sweepFolder(ctx, filepath.Join(d.path, tmpFolder), now.Add(-abandonedAfter))
	return count, errors.Join(append(errs, err)...)
}

// sweepFolder deletes the files that were last written before a time, or all files if before is zero.
func (d *Dir) sweepFolder(ctx context.Context, path string, before time.Time) (int, error) {
	entries, err := os.ReadDir(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, fmt.Errorf("sweeping the blobs: %w", err)
	}
	count := 0
	var errs []error
	for _, e := range entries {
		if ctx.Err() != nil {
			return count, ctx.Err()
		}
		if info, err := e.Info(); err != nil || e.IsDir() || !before.IsZero() && !info.ModTime().Before(before) {
			continue
		}
		removed, err := remove(filepath.Join(path, e.Name()))
		if removed {
			count++
		}
		errs = append(errs, err)
	}
	return count, errors.Join(errs...)
}

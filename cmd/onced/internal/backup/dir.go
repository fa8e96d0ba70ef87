package backup

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/onced/onced/internal/disk"
)

// Dir is the path of a directory with backups. The first backup creates it.
type Dir string

// String implements Destination.
func (d Dir) String() string { return string(d) }

func (d Dir) path(file string) string { return filepath.Join(string(d), file) }

// Open implements Destination.
func (d Dir) Open(_ context.Context, file string) (io.ReadCloser, int64, error) {
	f, err := os.Open(d.path(file))
	if err != nil {
		return nil, 0, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return f, info.Size(), nil
}

func (d Dir) list(context.Context) (files []string, err error) {
	entries, err := os.ReadDir(string(d))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	for _, entry := range entries {
		if entry.Type().IsRegular() {
			files = append(files, entry.Name())
		}
	}
	return files, err
}

func (d Dir) write(_ context.Context, file string, content io.Reader, size int64, _ func(), verify func(io.Reader) error) error {
	if err := disk.MkdirAll(string(d)); err != nil {
		return err
	}
	f, err := os.OpenFile(d.path(file+partialSuffix), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err = copySynced(f, content, size); err == nil {
		err = verify(io.NewSectionReader(f, 0, size))
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), d.path(file)); err != nil {
		return err
	}
	return disk.SyncDir(string(d))
}

// copySynced syncs often, because one large sync would delay writes to a Raft log on the same disk.
func copySynced(f *os.File, content io.Reader, size int64) error {
	const step = 8 << 20
	for left := size; left > 0; left -= step {
		if _, err := io.CopyN(f, content, min(left, step)); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return err
		}
	}
	return nil
}

func (d Dir) remove(_ context.Context, file string) error {
	if err := os.Remove(d.path(file)); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

package secretfile

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/onced/onced/internal/durable"
)

// Replace writes f over an existing file, and keeps its owner and permissions. A crash or a concurrent reload finds either
// the old or the new content.
func (f File) Replace(path string) error {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	old, err := os.Stat(path)
	if err != nil {
		return err
	}
	next, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-*")
	if err != nil {
		return err
	}
	_, err = next.Write(f.Format())
	if err = errors.Join(err, copyOwner(next, old), next.Chmod(old.Mode().Perm()), next.Sync(), next.Close()); err == nil {
		err = os.Rename(next.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(next.Name()))
	}
	return durable.SyncDir(filepath.Dir(path))
}

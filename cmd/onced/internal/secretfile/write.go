package secretfile

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/onced/onced/internal/disk"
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
	return disk.ReplaceFile(path, f.Format(), func(next *os.File) error {
		return errors.Join(copyOwner(next, old), next.Chmod(old.Mode().Perm()))
	})
}

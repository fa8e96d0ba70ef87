package cli

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/onced/onced/internal/disk"
)

// CreateDraft creates a temporary file that Publish later renames to name. Only the owner can read it.
func CreateDraft(name string) (*os.File, error) {
	if _, err := os.Lstat(name); err == nil {
		return nil, fmt.Errorf("%s already exists; choose another file name", name)
	}
	return os.CreateTemp(filepath.Dir(name), filepath.Base(name)+".*.tmp")
}

// Publish durably renames a file. It does not replace an existing one.
func Publish(file *os.File, name string) error {
	if err := file.Sync(); err != nil {
		return err
	}
	if _, err := os.Lstat(name); err == nil {
		return fmt.Errorf("%s was created in the meantime and was not overwritten", name)
	}
	if err := os.Rename(file.Name(), name); err != nil {
		return err
	}
	return disk.SyncDir(filepath.Dir(name))
}

package config

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/internal/disk"
)

// ReadEncryptionKeys returns the keys in a file, or none if path is empty. It refuses a file in one of the directories that
// it protects, because every copy of that directory would include the keys.
func ReadEncryptionKeys(path string, protected ...string) (crypt.Ring, error) {
	ring, err := crypt.Load(path)
	if err != nil {
		return nil, fmt.Errorf("encryption_key_file: %w", disk.Explain(err))
	}
	for _, dir := range protected {
		if path != "" && dir != "" && isInside(path, dir) {
			return nil, fmt.Errorf("encryption_key_file: %s is inside %s, so a copy of that directory also has the keys to decrypt it; move the file elsewhere", path, dir)
		}
	}
	return ring, nil
}

// EncryptionKeyFileIn returns the encryption_key_file in a node's configuration file, or "". Like LoadBackupDestination, it
// ignores the other settings.
func EncryptionKeyFileIn(path string) (string, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() { // A pipe can be read only once.
		return "", nil
	}
	var s Serve
	_, err := merge(path, &s, s, func(string) bool { return false })
	return s.EncryptionKeyFile, err
}

// isInside reports whether an existing file is below a directory, after following links.
func isInside(path, dir string) bool {
	for _, p := range []*string{&path, &dir} {
		absolute, err := filepath.Abs(*p)
		if err == nil {
			*p, err = filepath.EvalSymlinks(absolute)
		}
		if err != nil {
			return false
		}
	}
	relative, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(relative)
}

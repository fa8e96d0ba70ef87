package disk

import (
	"errors"
	"os"
	"path/filepath"
)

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

package store

import (
	"crypto/rand"
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Probe makes one small block durable in a temporary file, so that the caller can time the disk. Calls must not overlap.
func (d *Dir) Probe() (err error) {
	path := d.files.path("speed" + tmpSuffix)
	file, err := d.files.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close(), d.files.Remove(path)) }()
	block := make([]byte, 4096)
	rand.Read(block) // Some file systems do not store zeros.
	if _, err := file.Write(block); err != nil {
		return err
	}
	return file.SyncData()
}

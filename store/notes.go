package store

import (
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/internal/disk"
)

// Note names a small JSON file about the directory's cluster. Older releases ignore it. The cluster's ID is part of the
// file's name, so a note does not apply to the cluster that a recovery creates.
type Note string

// The notes.
const (
	NoteTerms       Note = "terms"        // the terms of the entries that Raft's log no longer has
	NoteLostEntries Note = "lost-entries" // exists if the node has committed entries that its cluster lacks
	NoteLossReports Note = "loss-reports" // the other members that have such entries
	NotePurged      Note = "purged"       // what the last purge has removed, and when the next one is due
)

func (d *Dir) notePath(note Note) string {
	id, _ := d.Identity()
	return d.files.path(fmt.Sprintf("%s-%s.json", note, id.ClusterID))
}

// ReadNote decodes a note into v. The error wraps fs.ErrNotExist or ErrDamaged if the note is missing or has changed.
func (d *Dir) ReadNote(note Note, v any) error {
	path := d.notePath(note)
	data, err := d.files.read(path)
	if err != nil {
		return err
	}
	if err := disk.Unseal(data, v); err != nil {
		return fmt.Errorf("reading %s: %w", path, err)
	}
	return nil
}

// WriteNote replaces a note atomically and durably. Calls for the same note must not overlap.
func (d *Dir) WriteNote(note Note, v any) error {
	data, err := disk.Seal(v)
	if err != nil {
		return fmt.Errorf("encoding %s: %w", d.notePath(note), err)
	}
	return d.files.replace(d.notePath(note), data)
}

const keptPrefix, keptSuffix = "kept-", ".backup"

// KeepTable durably saves a backup of the table in the data directory, unless it has one for the same entry, and returns
// its path. Nothing ever deletes it.
func (d *Dir) KeepTable() (string, error) {
	index, term := d.table.LastApplied()
	path := d.files.path(fmt.Sprintf("%s%d-%d%s", keptPrefix, term, index, keptSuffix))
	if exists, err := d.files.exists(path); exists || err != nil {
		return path, err
	}
	backup, err := d.table.OpenBackup()
	if err != nil {
		return "", err
	}
	defer backup.Close()
	if err := d.files.reserveSpace(backup.Size); err != nil {
		return "", err
	}
	err = d.files.writeFile(path+tmpSuffix, func(file vfs.File) error {
		_, err := io.Copy(file, backup)
		return err
	})
	if err != nil {
		return "", errors.Join(err, d.files.RemoveAll(path+tmpSuffix))
	}
	return path, d.files.publish(path)
}

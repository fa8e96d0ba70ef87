package store

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/store/internal/cryptfs"
)

// This part decides which key encrypts the files of a data directory. Package cryptfs encrypts the table, and the
// next part the log. Snapshots and backups consist of the table's files as they are on disk.

// newFiles returns the files of a data directory, without keys.
func newFiles(disk vfs.FS, root string, g *guard) files {
	return files{FS: disk, root: root, guard: g, crypt: cryptfs.New(disk)}
}

// tableFS returns the file system for Pebble.
func (f files) tableFS() vfs.FS {
	if len(f.crypt.Ring()) == 0 {
		return f.FS
	}
	return f.crypt
}

// chooseKey verifies that all files of a table can be read, before Pebble could take them for damaged. A table keeps the key of
// its manifest, and a new one gets the first key.
func (f files) chooseKey(table string) error {
	if err := f.discardUnused(table); err != nil {
		return err
	}
	list, err := f.crypt.Files(f.path(table))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(list) == 0 {
		f.crypt.SetWriteKey(f.crypt.Ring().First())
	}
	for _, file := range list {
		key, err := f.crypt.Ring().Require(file.Key, "the data directory "+f.root)
		if err != nil {
			return err
		}
		if key != nil && cryptfs.IsManifest(f.PathBase(file.Path)) {
			f.crypt.SetWriteKey(key)
		}
	}
	return nil
}

// discardUnused removes the empty table of a node that no cluster has accepted yet, unless it has the first key. Otherwise,
// a start with the wrong key, or without one, would decide how the directory is encrypted after the mistake is corrected.
func (f files) discardUnused(table string) error {
	if id, err := readIdentity(f); err != nil || id != nil && id.Phase != PhaseJoining {
		return err
	}
	path := f.path(table)
	list, _ := f.crypt.Files(path) // chooseKey reports the error.
	hasOtherKey := slices.ContainsFunc(list, func(file cryptfs.File) bool { return file.Key != f.crypt.Ring().First().ID() })
	hasRows := slices.ContainsFunc(list, func(file cryptfs.File) bool { return !cryptfs.IsManifest(f.PathBase(file.Path)) })
	if !hasOtherKey || hasRows {
		return nil
	}
	if used, err := f.hasTerm(); used || err != nil {
		return err
	}
	if err := f.Rename(path, path+tmpSuffix); err != nil { // A crash must not leave a part of it.
		return fmt.Errorf("removing the unused table %s: %w", path, err)
	}
	if err := f.syncDir(f.root); err != nil {
		return err
	}
	return f.removeUnfinished(f.root)
}

// hasTerm reports whether Raft has stored its term, which it does before anything else. The directory must not be open yet.
func (f files) hasTerm() (bool, error) {
	if exists, err := f.exists(f.path(stableFile)); !exists {
		return false, err
	}
	stable, err := openStable(f)
	if err != nil {
		return false, err
	}
	_, err = stable.GetUint64([]byte(currentTermKey))
	return !errors.Is(err, errNotFound), stable.close()
}

// requireKey returns a reader for a file of a snapshot or a backup, or an error if this node could not read that file.
func (f files) requireKey(file streamFile, content io.Reader) (io.Reader, error) {
	buffered := bufio.NewReader(io.LimitReader(content, file.size))
	id, err := keyOfStreamed(file, buffered)
	if err == nil {
		_, err = f.crypt.Ring().Require(id, "the copy of the table")
	}
	return buffered, err
}

func keyOfStreamed(file streamFile, content *bufio.Reader) (crypt.ID, error) {
	if !cryptfs.Covers(file.name) {
		return crypt.None, nil
	}
	start, err := content.Peek(int(min(file.size, int64(cryptfs.HeaderBytes))))
	if err != nil {
		return crypt.None, streamError(err)
	}
	return cryptfs.KeyOf(start)
}

// BackupKey returns the ID of the key that a backup needs, or "" if it is not encrypted. It reads only the beginning, because
// all of its files have the same key.
func BackupKey(r io.Reader) (string, error) {
	if _, err := readLabel(r); err != nil {
		return "", err
	}
	list, err := readFileList(r)
	if err != nil {
		return "", err
	}
	for _, file := range list {
		if cryptfs.Covers(file.name) && file.size > 0 {
			id, err := keyOfStreamed(file, bufio.NewReaderSize(r, cryptfs.HeaderBytes))
			return string(id), err
		}
		if _, err := io.CopyN(io.Discard, r, file.size); err != nil {
			return "", streamError(err)
		}
	}
	return "", nil
}

// Keys returns the keys with which the directory can read, and the ID of the one with which it writes.
func (d *Dir) Keys() (ring crypt.Ring, write crypt.ID) {
	return d.files.crypt.Ring(), d.files.crypt.WriteKey().ID()
}

// AddKeys adds keys to a directory that was opened with some. It keeps the others, which its files may need.
func (d *Dir) AddKeys(added crypt.Ring) error {
	d.keysMu.Lock()
	defer d.keysMu.Unlock()
	ring := slices.Clone(d.files.crypt.Ring())
	if len(ring) == 0 {
		return errors.New("restart the node to give it an encryption key file")
	}
	for _, key := range added {
		if ring.Find(key.ID()) == nil {
			ring = append(ring, key)
		}
	}
	d.files.crypt.SetRing(ring)
	return nil
}

// UseKey makes the directory encrypt new data with one of its keys. Older data keeps its key until Table.Encrypt rewrites it,
// or until it is deleted from the log.
func (d *Dir) UseKey(id crypt.ID) error {
	d.keysMu.Lock()
	defer d.keysMu.Unlock()
	key, err := d.files.crypt.Ring().Require(id, "the cluster")
	if err != nil || key == nil || id == d.files.crypt.WriteKey().ID() {
		return err
	}
	if err := d.markEncrypted(); err != nil {
		return err
	}
	d.files.crypt.SetWriteKey(key)
	return nil
}

// KeysInUse returns the sorted IDs of the keys that the table and the log need, including the one for new data. They include
// crypt.None if some data is not encrypted.
func (d *Dir) KeysInUse() ([]crypt.ID, error) {
	ids := append(d.logs.keysInUse(), d.files.crypt.WriteKey().ID())
	list, err := d.files.crypt.Files(d.files.path(d.table.Generation()))
	for _, file := range list {
		ids = append(ids, file.Key)
	}
	slices.Sort(ids)
	return slices.Compact(ids), err
}

// LogHasOtherKeys reports whether the log has entries whose key is not the one for new data.
func (d *Dir) LogHasOtherKeys() bool {
	write := d.files.crypt.WriteKey().ID()
	return slices.ContainsFunc(d.logs.keysInUse(), func(id crypt.ID) bool { return id != write })
}

// Encrypt rewrites the table's files that do not have the key for new data. The table remains in use meanwhile. Encrypt regularly
// tells report what it is doing.
func (t *Table) Encrypt(ctx context.Context, report func(string)) error {
	return t.maintain(ctx, func(ctx context.Context, d *db) error {
		return t.encryptDir(ctx, t.files.path(d.name), report)
	})
}

func (t *Table) encryptDir(ctx context.Context, dir string, report func(string)) error {
	f, key := t.files, t.files.crypt.WriteKey()
	for key != nil {
		list, err := f.crypt.Files(dir)
		if list = slices.DeleteFunc(list, func(file cryptfs.File) bool { return file.Key == key.ID() }); len(list) == 0 || err != nil {
			return err
		}
		for i, file := range list {
			report(fmt.Sprintf("encrypting the table, %d files to go", len(list)-i))
			if err := errors.Join(ctx.Err(), f.guard.err(), f.reserveSpace(file.Bytes)); err != nil {
				return err
			}
			if file.Writing {
				pause(ctx, purgePause)
			} else if err := f.crypt.Rewrite(file.Path, f.path(fmt.Sprint("encrypting-", t.rewrites.Add(1), tmpSuffix)), key); err != nil {
				return err
			}
		}
		key = f.crypt.WriteKey() // It can have changed again.
	}
	return nil
}

// KeptBackups returns which keys the tables from KeepTable need. They are never rewritten.
func (d *Dir) KeptBackups() (kept []admin.BackupsFor) {
	paths, _ := d.files.glob(d.files.root, keptPrefix, keptSuffix) // The node reports a failing disk in other ways.
	for _, path := range paths {
		file, err := d.files.Open(path)
		if err != nil {
			continue
		}
		if key, err := BackupKey(file); errors.Join(err, file.Close()) == nil {
			kept = append(kept, admin.BackupsFor{Key: key, Location: d.files.root, Count: 1, Newest: d.files.PathBase(path)})
		}
	}
	return kept
}

// This part encrypts the entries of Raft's log. On disk, the type of an encrypted entry has sealedType, and its data is the ID of
// the key and a message of package crypt, which is bound to the entry's index, term, and type.

const sealedType raft.LogType = 0x80

func entryContext(e *raft.Log) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 17), e.Index)
	return append(binary.BigEndian.AppendUint64(b, e.Term), byte(e.Type&^sealedType))
}

// appendSealed is like appendEntry, but encrypts the entry unless key is nil. The caller holds writes.
func (l *LogStore) appendSealed(b []byte, entry *raft.Log, key *crypt.Key) []byte {
	if key == nil {
		return appendEntry(b, entry)
	}
	sealed := *entry
	l.sealed = key.Seal(append(l.sealed[:0], key.ID()...), entry.Data, entryContext(entry))
	sealed.Type, sealed.Data = entry.Type|sealedType, l.sealed
	return appendEntry(b, &sealed)
}

// keyOfEntry returns the key of an entry as it is on disk.
func keyOfEntry(e *raft.Log) []byte {
	if e.Type&sealedType == 0 {
		return nil
	}
	return e.Data[:min(len(e.Data), crypt.IDBytes)]
}

// unseal decrypts an entry that was read from disk.
func (l *LogStore) unseal(e *raft.Log) error {
	if e.Type&sealedType == 0 {
		return nil
	}
	id := keyOfEntry(e)
	key, err := l.files.crypt.Ring().Require(crypt.ID(id), "Raft's log")
	if err != nil {
		return err
	}
	if key == nil {
		return fmt.Errorf("%w: entry %d names no key", ErrDamaged, e.Index)
	}
	if e.Data, err = key.Open(nil, e.Data[len(id):], entryContext(e)); err != nil {
		return fmt.Errorf("%w: entry %d has changed: %w", ErrDamaged, e.Index, err)
	}
	e.Type &^= sealedType
	return nil
}

// noteKey remembers the key of an entry in the segment. value has the entry's fields.
func (s *segment) noteKey(value []byte) {
	var e raft.Log
	if decodeEntry(value, &e) != nil { // Reading the entry reports that.
		return
	}
	if id := keyOfEntry(&e); !slices.ContainsFunc(s.keys, func(known crypt.ID) bool { return string(known) == string(id) }) {
		s.keys = append(s.keys, crypt.ID(id))
	}
}

// keysInUse returns the keys of all entries that are still on disk. It can repeat them.
func (l *LogStore) keysInUse() (ids []crypt.ID) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, s := range l.segments {
		ids = append(ids, s.keys...)
	}
	return ids
}

// requireKeys returns an error unless all entries can be read.
func (l *LogStore) requireKeys() error {
	for _, id := range l.keysInUse() {
		if _, err := l.files.crypt.Ring().Require(id, "its data"); err != nil {
			return err
		}
	}
	return nil
}

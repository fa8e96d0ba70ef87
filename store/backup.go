package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/internal/legacy"
)

// Backup is an open, consistent copy of a table. The caller must close it.
type Backup struct {
	io.ReadCloser        // the format that RestoreBackup, Dir.Restore, and a snapshot sink read
	Size          int64  // of the whole backup, in bytes
	Index         uint64 // the last log entry that is certainly included
}

// OpenBackup returns a copy of the current table. It delays writes no longer than a flush does. The backup uses disk
// space until it is closed.
func (t *Table) OpenBackup() (*Backup, error) {
	s := t.state.Load()
	st, err := t.stream(label{labelBackup, s.applied, s.term})
	if err != nil {
		return nil, fmt.Errorf("opening a backup: %w", err)
	}
	return &Backup{ReadCloser: st, Size: st.size, Index: s.applied}, nil
}

const checkpointPrefix = "checkpoint-"

// stream streams a checkpoint of the table, whose files are hard links. The checkpoint is removed when the stream is
// closed, or by the next Open.
func (t *Table) stream(l label) (*stream, error) {
	dir := t.files.path(snapshotsDir, fmt.Sprint(checkpointPrefix, t.checkpoints.Add(1), tmpSuffix))
	if err := t.Flush(); err != nil { // a checkpoint contains only flushed data
		return nil, err
	}
	if err := t.use(func(d *db) error { return d.Checkpoint(dir) }); err != nil {
		return nil, fmt.Errorf("creating a checkpoint of the table: %w", err)
	}
	remove := func() error { return t.files.RemoveAll(dir) }
	// While the table's files get a new key, the copy must have neither plain files nor need two keys.
	if err := t.encryptDir(context.Background(), dir, func(string) {}); err != nil {
		return nil, errors.Join(err, remove())
	}
	st, err := newStream(t.files, l, dir, remove)
	if err != nil {
		return nil, errors.Join(err, remove())
	}
	return st, nil
}

// BackupInfo describes a backup.
type BackupInfo struct {
	Index uint64 // the last log entry that is certainly included
	Bytes int64  // the size of the whole backup
}

// VerifyBackup reads a whole backup. It returns ErrDamaged if r is not a backup, or if the backup is incomplete, has
// changed, or is followed by other data.
func VerifyBackup(r io.Reader) (BackupInfo, error) {
	l, err := readLabel(r)
	if err != nil {
		return BackupInfo{}, err
	}
	if l.kind != labelBackup {
		return BackupInfo{}, fmt.Errorf("reading a backup: %w: it is a snapshot", ErrDamaged)
	}
	info := BackupInfo{Index: l.index, Bytes: int64(labelSize)}
	err = verifyBody(&countingReader{r: r, n: &info.Bytes})
	if err == nil {
		err = checkStreamEnd(r)
	}
	if err != nil {
		return BackupInfo{}, err
	}
	return info, nil
}

type countingReader struct {
	r io.Reader
	n *int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	*c.n += int64(n)
	return n, err
}

// RestoreOptions are the settings of RestoreBackup. NewCluster is required.
type RestoreOptions struct {
	NewCluster
	Logger   *slog.Logger
	FS       vfs.FS // see Options
	Progress Progress
	Keys     *crypt.Ring // see Options; optional
	Naming   Naming      // replaces ClusterID; optional
}

// Naming derives the ID of a restored cluster from that of the cluster in the backup.
type Naming interface {
	ClusterIDAfter(old string) string
}

// offlineStallLimit is the StallLimit of commands that run without a node.
const offlineStallLimit = time.Minute

// RestoreBackup creates the data directory of the only member of a new cluster from a backup of any release, and
// decodes every record. The directory at path must be empty or missing. After an error, it is so again. After a
// crash, Open and RestoreBackup return ErrUnfinished.
func RestoreBackup(path string, backup io.Reader, o RestoreOptions) (Origin, error) {
	missing, err := checkEmpty(path)
	if err != nil {
		return Origin{}, err
	}
	var mu sync.Mutex
	var failure error
	open := Options{StallLimit: offlineStallLimit, Logger: o.Logger, FS: o.FS, Keys: crypt.Optional(o.Keys), Work: WorkRestore, Fatal: func(err error) {
		mu.Lock()
		defer mu.Unlock()
		failure = err
	}}
	d, err := Open(path, open)
	if errors.Is(err, ErrLocked) {
		return Origin{}, err // nothing in it was created here
	}
	var origin Origin
	if err == nil {
		origin, err = d.restoreBackup(backup, o.NewCluster, o.Naming, cmp.Or[Progress](o.Progress, noProgress{}))
		err = errors.Join(err, d.Close())
	}
	if err == nil {
		d, err = Open(path, open) // verifies the directory
	}
	if err == nil {
		err = errors.Join(d.Finish(), d.Close())
	}
	mu.Lock()
	defer mu.Unlock()
	if err = errors.Join(err, failure); err != nil {
		return Origin{}, errors.Join(err, removeContent(path, missing))
	}
	return origin, nil
}

func (d *Dir) restoreBackup(backup io.Reader, c NewCluster, naming Naming, p Progress) (Origin, error) {
	l, err := readLabel(backup)
	if err != nil {
		return Origin{}, err
	}
	if l.kind != labelBackup || l.index == 0 {
		return Origin{}, fmt.Errorf("reading a backup: %w: it is of kind %d and index %d", ErrDamaged, l.kind, l.index)
	}
	dir := d.files.path("backup" + tmpSuffix) // The next Open removes it.
	if err := d.files.unpack(backup, dir); err != nil {
		return Origin{}, err
	}
	if err := checkStreamEnd(backup); err != nil {
		return Origin{}, err
	}
	err = d.table.readLegacyTable(dir, func(old *legacy.Table) error {
		old.Applied, old.Term = l.index, l.term
		return d.table.convert(old, p)
	})
	converted := err == nil
	if errors.Is(err, legacy.ErrOtherLevel) {
		err = d.table.replace(l, func(to string) error { return d.files.Rename(dir, to) })
	}
	if err != nil {
		return Origin{}, err
	}
	if d.table.Meta().ClusterID == "" {
		return Origin{}, fmt.Errorf("reading a backup: %w: its table has no cluster ID", ErrDamaged)
	}
	records, err := d.table.verify(p)
	if err != nil {
		return Origin{}, err
	}
	if naming != nil {
		c.ClusterID = naming.ClusterIDAfter(d.table.Meta().ClusterID)
	}
	origin, err := d.CreateCluster(c)
	origin.Records, origin.Converted = records, converted
	return origin, err
}

// checkEmpty returns ErrNotEmpty unless the directory is empty or missing.
func checkEmpty(path string) (missing bool, err error) {
	if data, err := os.ReadFile(filepath.Join(path, unfinishedFile)); err == nil {
		if work := Work(strings.TrimSpace(string(data))); work != WorkRestore { // The directory may have the only copy of its keys.
			return false, fmt.Errorf("%s %w: onced %.20s was interrupted; run it again, or restore to another directory", path, ErrNotEmpty, work)
		}
		return false, fmt.Errorf("%s %w: an earlier restore was interrupted; empty it and run onced restore again", path, ErrNotEmpty)
	}
	entries, err := os.ReadDir(path)
	if errors.Is(err, os.ErrNotExist) {
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("reading %s: %w", path, err)
	}
	for _, entry := range entries {
		if name := entry.Name(); name != "LOCK" && name != "lost+found" && !strings.HasSuffix(name, tmpSuffix) {
			return false, fmt.Errorf("%s %w: it contains %.80q; move the directory aside, or use another one", path, ErrNotEmpty, name)
		}
	}
	return false, nil
}

// removeContent removes what an interrupted restore has created, including the directory if it was missing before. It
// removes unfinishedFile last, so that a crash never leaves a directory that looks new but is not.
func removeContent(path string, missing bool) error {
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	lock, err := lockDir(path)
	if err != nil {
		return fmt.Errorf("emptying %s: %w", path, err)
	}
	defer lock.Close()
	entries, err := os.ReadDir(path)
	for _, entry := range entries {
		if name := entry.Name(); name != unfinishedFile && name != "LOCK" && name != "lost+found" {
			err = errors.Join(err, os.RemoveAll(filepath.Join(path, name)))
		}
	}
	for _, name := range []string{unfinishedFile, "LOCK"} {
		if err == nil {
			err = os.RemoveAll(filepath.Join(path, name))
		}
	}
	if err == nil && missing {
		err = os.Remove(path)
	}
	if err != nil {
		return fmt.Errorf("emptying %s: %w", path, err)
	}
	return nil
}

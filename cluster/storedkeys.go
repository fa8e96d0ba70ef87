package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/onced/onced/cluster/bootstrap"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/store"
)

// StoredKeys reads the keys in the data directory of a stopped node.
type StoredKeys struct{ dir *store.Dir }

// OpenEncryptedKeys opens a data directory, which can be encrypted, and updates its table from its log as the node would at
// its next start. It stops before an entry that cannot be applied, and logs what it leaves out. The caller must close the result.
func OpenEncryptedKeys(ctx context.Context, dataDir string, encryption crypt.Ring, log *slog.Logger) (*StoredKeys, error) {
	if err := checkDataDir(dataDir); err != nil {
		return nil, err
	}
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	options := store.Options{
		Fatal:      func(error) {}, // each write also returns its error
		StallLimit: time.Minute, Logger: log, Keys: encryption,
	}
	dir, err := store.Open(dataDir, options)
	recovering := errors.Is(err, store.ErrUnfinished)
	if recovering { // Unlike other work, a recovery has a whole table at each step.
		options.Work = store.WorkRecover
		dir, err = store.Open(dataDir, options)
	}
	if err != nil {
		return nil, bootstrap.Refusef("%w", err)
	}
	err = updateTable(ctx, dir, log, recovering)
	if err != nil && !errors.Is(err, errBadEntry) {
		return nil, errors.Join(err, dir.Close())
	}
	last, _ := dir.Logs().LastIndex() // It cannot fail.
	if applied := dir.Table().Applied(); applied < last {
		reason := cmp.Or(err, errors.New("this node has not applied them"))
		log.Warn("the export leaves out the last log entries", "from", applied+1, "to", last, "reason", reason)
	}
	return &StoredKeys{dir}, nil
}

func updateTable(ctx context.Context, dir *store.Dir, log *slog.Logger, recovering bool) error {
	a := newOfflineApplier(dir, log)
	if lost, err := readLostNote(dir); err != nil {
		return err
	} else if lost != nil || recovering {
		return a.replayAll(ctx)
	}
	mark, err := dir.OpenCommitMark()
	if err != nil {
		return err
	}
	return errors.Join(a.replayCommitted(ctx, mark), mark.Close())
}

// Export is like the method of admin.Transfer.
func (s *StoredKeys) Export(ctx context.Context, cursor string) (admin.ExportResult, error) {
	from, err := keys.ParseExportCursor(cursor)
	if err != nil {
		return admin.ExportResult{}, err
	}
	items, next, err := s.dir.Table().Export(from)
	if err = errors.Join(err, ctx.Err()); err != nil {
		return admin.ExportResult{}, fmt.Errorf("reading the data directory: %w", err)
	}
	return keys.ExportPage(items, next, s.dir.Table().Meta()), nil
}

// Close closes the data directory.
func (s *StoredKeys) Close() error { return s.dir.Close() }

// HasLostEntries reports whether the node has left its cluster, because the cluster lacks entries of this node.
func (r *Recovery) HasLostEntries() (bool, error) {
	lost, err := readLostNote(r.dir)
	return lost != nil, err
}

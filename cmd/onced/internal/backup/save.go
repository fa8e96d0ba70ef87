package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/store"
)

const (
	stallTimeout   = 5 * time.Minute // A backup has no time limit as long as it makes progress.
	discardTimeout = 3 * time.Second // can delay a shutdown
)

// backUp makes a backup, and then deletes those in found that are no longer needed.
func (s *Scheduler) backUp(ctx context.Context, found inventory) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stalled := time.AfterFunc(stallTimeout, func() { cancel(fmt.Errorf("no progress for %s", stallTimeout)) })
	defer stalled.Stop()
	var cleanupErr error
	for _, n := range found.incomplete { // The new backup may need their space.
		cleanupErr = cmp.Or(cleanupErr, s.cfg.Destination.remove(ctx, n.String()+partialSuffix))
	}
	saved, err := s.save(ctx, func() { stalled.Reset(stallTimeout) })
	if err != nil {
		return fmt.Errorf("saving a backup in %s: %w", s.cfg.Destination, cmp.Or(context.Cause(ctx), err))
	}
	s.update(func(b *admin.BackupStatus) { b.NewestAt = onced.InstantOf(saved.time) })
	if err := cmp.Or(cleanupErr, s.prune(ctx, found, saved)); err != nil {
		return fmt.Errorf("deleting old backups in %s: %w", s.cfg.Destination, err)
	}
	return nil
}

// save writes a backup and verifies it.
func (s *Scheduler) save(ctx context.Context, progress func()) (name, error) {
	start := time.Now()
	b, err := s.cfg.Node.Backup(ctx, false)
	if err != nil {
		return name{}, err
	}
	defer b.Close()
	n, d := name{b.ClusterID, start.Truncate(time.Second), b.Index}, s.cfg.Destination
	err = d.write(ctx, n.String(), watchedReader{ctx, b, progress}, b.Size, progress, func(stored io.Reader) error {
		info, err := store.VerifyBackup(watchedReader{ctx, stored, progress})
		if err == nil && info != (store.BackupInfo{Index: b.Index, Bytes: b.Size}) {
			err = errors.New("it contains another backup")
		}
		if err != nil {
			return fmt.Errorf("verifying %s: %w", n, err)
		}
		return nil
	})
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardTimeout)
		defer cancel()
		_ = discard(ctx, d, n) // The next backup deletes what remains.
		return name{}, err
	}
	s.cfg.Logger.Info("saved a backup", "destination", d.String(), "file", n.String(), "bytes", b.Size,
		"duration", time.Since(start).Round(time.Millisecond))
	return n, nil
}

// prune deletes the backups that saved makes unnecessary. It continues after an error, and returns the first one.
func (s *Scheduler) prune(ctx context.Context, found inventory, saved name) (err error) {
	older, _ := slices.BinarySearchFunc(found.verified, saved, name.compare)
	for _, n := range found.verified[:max(0, older+1-s.cfg.Keep)] {
		err = cmp.Or(err, s.cfg.Destination.remove(ctx, n.String()))
	}
	for _, n := range found.unverified {
		if n.compare(saved) < 0 {
			err = cmp.Or(err, discard(ctx, s.cfg.Destination, n))
		}
	}
	return err
}

// watchedReader reports each read as progress, and fails after its context has ended.
type watchedReader struct {
	ctx      context.Context
	r        io.Reader
	progress func()
}

func (w watchedReader) Read(p []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}
	w.progress()
	return w.r.Read(p)
}

package server

import (
	"context"
	"time"

	"github.com/onced/onced/backup"
)

// openBackups creates the scheduler if the settings have a destination for backups.
func (s *server) openBackups() error {
	destination, err := s.settings.BackupDestination()
	if destination == nil {
		return err
	}
	s.backups = backup.NewScheduler(backup.Config{
		Node: s.node, Destination: destination, Interval: s.settings.BackupInterval, Keep: int(s.settings.BackupKeep),
		Logger: s.log, Registry: s.registry,
	})
	return nil
}

// runBackups makes scheduled backups until ctx ends or stop is called.
func (s *server) runBackups(ctx context.Context) (stop func()) {
	if s.backups == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.backups.Run(ctx)
	}()
	return func() {
		cancel()
		select {
		case <-done:
		case <-time.After(4 * time.Second): // A call to a hanging file system cannot be interrupted.
			s.log.Warn("the backup destination is not responding; stopping anyway")
		}
	}
}

package server

import (
	"context"
	"time"

	"github.com/onced/onced/cmd/onced/internal/backup"
)

// openBackups creates the scheduler if the settings have a destination for backups.
func (s *nodeServer) openBackups() error {
	destination, err := s.settings.BackupDestination()
	if destination == nil {
		return err
	}
	s.backups = backup.NewScheduler(backup.Config{
		Node: s.node, Destination: destination, Interval: s.settings.BackupInterval, Keep: int(s.settings.BackupKeep),
		Logger: s.log, Registry: s.registry, ListKeys: s.settings.EncryptionKeyFile != "",
	})
	return nil
}

// runBackups makes scheduled backups until ctx ends. Call wait after that.
func (s *nodeServer) runBackups(ctx context.Context) (wait func()) {
	if s.backups == nil {
		return func() {}
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.backups.Run(ctx)
	}()
	return func() {
		select {
		case <-done:
		case <-time.After(4 * time.Second): // A call to a hanging file system cannot be interrupted.
			s.log.Warn("the backup destination is not responding; stopping anyway")
		}
	}
}

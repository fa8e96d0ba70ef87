package config

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/onced/onced/cmd/onced/internal/backup"
)

const maxBackupInterval = 7 * 24 * time.Hour

func (s *Serve) checkBackups(c *checker) {
	if s.BackupDir == "" && s.BackupS3 == nil {
		return
	}
	c.between("backup_interval", s.BackupInterval, time.Second, maxBackupInterval)
	c.require(s.BackupInterval%time.Second == 0, "backup_interval: %s contains a fraction of a second; use whole seconds", s.BackupInterval)
	c.require(s.BackupKeep > 0, "backup_keep: %d is out of range; keep at least 1 backup", s.BackupKeep)
	c.require(s.BackupDir == "" || !isWithin(s.BackupDir, s.DataDir),
		"backup_dir: %s is in data_dir, which must be emptied for a restore; use a directory on another disk", s.BackupDir)
	_, err := s.BackupDestination()
	c.require(err == nil, "%w", err)
}

// isWithin reports whether path is dir or below it.
func isWithin(path, dir string) bool {
	path, _ = filepath.Abs(path) // Without a working directory, the node fails later.
	dir, _ = filepath.Abs(dir)
	relative, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(relative)
}

// BackupDestination returns where scheduled backups are saved, or nil if they are off.
func (s *Serve) BackupDestination() (backup.Destination, error) {
	switch {
	case s.BackupDir != "" && s.BackupS3 != nil:
		return nil, errors.New("backup_dir: backup_s3 is set too; set only one of them")
	case s.BackupDir != "":
		return backup.Dir(s.BackupDir), nil
	case s.BackupS3 == nil:
		return nil, nil
	}
	if option, err := s.BackupS3.Check(); err != nil {
		return nil, fmt.Errorf("backup_s3: %s: %w", option, err)
	}
	bucket, err := backup.OpenBucket(*s.BackupS3)
	if err != nil {
		return nil, fmt.Errorf("backup_s3: %w", err)
	}
	return bucket, nil
}

// LoadBackupDestination returns the destination in a node's configuration file. It ignores the other settings, whose
// files may not exist on this machine.
func LoadBackupDestination(path string) (backup.Destination, error) {
	var s Serve
	file, err := merge(path, &s, s, func(string) bool { return false })
	if err != nil {
		return nil, err
	}
	d, err := s.BackupDestination()
	if d == nil && err == nil {
		return nil, fmt.Errorf("config: %s contains neither backup_dir nor backup_s3", path)
	}
	return d, file.locate(err)
}

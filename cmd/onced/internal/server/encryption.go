package server

import (
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/internal/admin"
)

// oldEncryptionKeys is what remains after a failed reload, for describeReload.
const oldEncryptionKeys = "its encryption keys, so it may not be able to start again"

// reloadEncryptionKeys does not depend on the other settings, which can have an error of their own.
func (s *nodeServer) reloadEncryptionKeys() (ok bool) {
	if s.settings.EncryptionKeyFile == "" {
		return true
	}
	ring, err := config.ReadEncryptionKeys(s.settings.EncryptionKeyFile, s.settings.DataDir, s.settings.BackupDir)
	if err == nil {
		err = s.node.SetEncryptionKeys(ring)
	}
	if err != nil {
		s.log.Error("reload failed: keeping the old encryption keys", "error", err)
		return false
	}
	s.encryptionKeys.Store(&ring)
	s.log.Info("reloaded the encryption keys", "keys", ring.IDs())
	return true
}

// describeBackupKeys returns which keys the scheduled backups need. The node adds the rest.
func (s *nodeServer) describeBackupKeys() *admin.MemberEncryption {
	if s.backups == nil {
		return nil
	}
	return &admin.MemberEncryption{Backups: s.backups.Keys()}
}

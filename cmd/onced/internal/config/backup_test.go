package config

import (
	"strings"
	"testing"
	"time"
)

func TestInvalidBackupSettings(t *testing.T) {
	for file, want := range map[string]string{
		"backup_dir: b\nbackup_keep: 0":        ":2: backup_keep: ",
		"backup_dir: b\nbackup_interval: 0s":   ":2: backup_interval: ",
		"backup_dir: b\nbackup_interval: 1.5s": "use whole seconds",
		"backup_dir: onced-data/b":             "is in data_dir",
		"backup_dir: b\nbackup_s3: {}":         "set only one",
		"backup_s3: {endpoint: h}":             ":1: backup_s3: endpoint: ",

		"backup_s3: {endpoint: 'http://h', bucket: bbb, access_key_file: a, secret_key_file: s}": "backup_s3: access_key_file: open a",
	} {
		s := defaults(t)
		s.Config, s.BackupInterval, s.BackupKeep = write(t, file), time.Hour, 24
		if _, err := Load(s, none); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got the error %v, want %q", file, err, want)
		}
	}
	if _, err := LoadBackupDestination(write(t, "node_id: n1")); err == nil {
		t.Error("got no error for a file without a destination")
	}
}

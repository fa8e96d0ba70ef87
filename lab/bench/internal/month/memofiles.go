package month

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/store"
)

// memoFile is a file of a table that has the memos of one day.
type memoFile struct {
	path  string
	day   stored.Day
	bytes uint64
}

func (f memoFile) exists() bool {
	_, err := os.Stat(f.path)
	return err == nil
}

type memoFiles []memoFile

// memoFiles lists the files with memos. The node must be stopped.
func (n *node) memoFiles() (files memoFiles, err error) {
	current, err := os.ReadFile(filepath.Join(n.Data, "CURRENT"))
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(n.Data, strings.TrimSpace(string(current)))
	db, err := pebble.Open(dir, &pebble.Options{ReadOnly: true, DisableWAL: true, Logger: quietLogger{pebble.DefaultLogger}})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	levels, err := db.SSTables()
	if err != nil {
		return nil, err
	}
	for _, level := range levels {
		for _, table := range level {
			id, _ := store.NameKey(table.Smallest.UserKey)
			if !admin.IsMemoID(id) {
				continue
			}
			file := memoFile{path: filepath.Join(dir, table.BackingSSTNum.String()+".sst"), bytes: table.Size}
			date, _, _ := strings.Cut(string(id.Key), ".")
			if err := file.day.UnmarshalText([]byte(date)); err != nil {
				return nil, fmt.Errorf("reading the day of %s: %w", file.path, err)
			}
			files = append(files, file)
		}
	}
	return files, nil
}

// days returns the files of the days from first to last.
func (files memoFiles) days(first, last stored.Day) (found memoFiles) {
	for _, f := range files {
		if f.day >= first && f.day <= last {
			found = append(found, f)
		}
	}
	return found
}

// remaining returns the files that still exist.
func (files memoFiles) remaining() (found memoFiles) {
	for _, f := range files {
		if f.exists() {
			found = append(found, f)
		}
	}
	return found
}

func (files memoFiles) bytes() (sum float64) {
	for _, f := range files {
		sum += float64(f.bytes)
	}
	return sum
}

// quietLogger drops Pebble's informational messages.
type quietLogger struct{ pebble.Logger }

func (quietLogger) Infof(string, ...any) {}

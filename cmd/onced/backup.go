package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/durable"
	"github.com/onced/onced/internal/progress"
	"github.com/onced/onced/store"
)

type backupCommand struct {
	clusterFlags
	File  string `arg:"" help:"File to create."`
	Stale bool   `help:"Back up the first node's table even if it has no leader. The latest writes can be missing."`
}

// backupInfo is the JSON output.
type backupInfo struct {
	File    string `json:"file"`
	Bytes   int64  `json:"bytes"`
	Cluster string `json:"cluster_id"`
	Index   uint64 `json:"index"`
	Node    string `json:"node"`
	Key     string `json:"encryption_key,omitempty"`
}

// Run writes the backup to a temporary file and renames it after it has been verified and synced.
func (c *backupCommand) Run(a *app) error {
	file, err := createDraft(c.File)
	if err != nil {
		return refusal{err}
	}
	defer os.Remove(file.Name())
	defer file.Close()
	info := backupInfo{File: c.File}
	err = c.tryNodes(a, func(n nodeAPI) error {
		if _, err := file.Seek(0, io.SeekStart); err != nil {
			return finalError{error: err}
		}
		if err := file.Truncate(0); err != nil {
			return finalError{error: err}
		}
		return c.download(a, n, file, &info)
	})
	if err != nil {
		return err
	}
	if err := publish(file, c.File); err != nil {
		return err
	}
	if c.json() {
		return json.NewEncoder(a.stdout).Encode(info)
	}
	fmt.Fprintf(a.stdout, "%s: %s with all records of cluster %s up to log entry %d, from %s\n",
		info.File, humanize.IBytes(uint64(info.Bytes)), info.Cluster, info.Index, info.Node)
	if info.Key != "" {
		fmt.Fprintf(a.stdout, "It is encrypted, and can be restored only with the key %s.\n", info.Key)
	}
	return nil
}

// download copies a node's backup to file and verifies it.
func (c *backupCommand) download(a *app, n nodeAPI, file *os.File, info *backupInfo) error {
	const stallTimeout = time.Minute
	ctx, cancel := context.WithCancel(a.ctx)
	defer cancel()
	stalled := time.AfterFunc(stallTimeout, cancel)
	defer stalled.Stop()
	path := "/v1/backup"
	if c.Stale {
		path += "?stale=true"
	}
	response, err := n.open(ctx, http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	bar := newByteProgress(a.stderr, "backup", response.ContentLength)
	defer bar.Finish()
	var writeErr error
	backup, err := store.VerifyBackup(io.TeeReader(response.Body, writerFunc(func(p []byte) (int, error) {
		stalled.Reset(stallTimeout)
		bar.Write(p)
		n, err := file.Write(p)
		writeErr = err
		return n, err
	})))
	switch {
	case writeErr != nil:
		return finalError{error: writeErr}
	case err != nil:
		return fmt.Errorf("%s: %w", n.url, err)
	}
	if info.Key, err = store.BackupKey(io.NewSectionReader(file, 0, backup.Bytes)); err != nil {
		return finalError{error: err}
	}
	info.Bytes, info.Index, info.Node = backup.Bytes, backup.Index, n.url
	info.Cluster = response.Header.Get(httpapi.BackupClusterHeader)
	return nil
}

type writerFunc func(p []byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// createDraft creates a temporary file that publish later renames to name. Only the owner can read it.
func createDraft(name string) (*os.File, error) {
	if _, err := os.Lstat(name); err == nil {
		return nil, fmt.Errorf("%s already exists; choose another file name", name)
	}
	return os.CreateTemp(filepath.Dir(name), filepath.Base(name)+".*.tmp")
}

// publish durably renames a file. It does not replace an existing one.
func publish(file *os.File, name string) error {
	if err := file.Sync(); err != nil {
		return err
	}
	if _, err := os.Lstat(name); err == nil {
		return fmt.Errorf("%s was created in the meantime and was not overwritten", name)
	}
	if err := os.Rename(file.Name(), name); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(name))
}

// byteProgress shows how many bytes were written to it.
type byteProgress struct {
	*progress.Bar
	done, total int64
}

func newByteProgress(w io.Writer, name string, total int64) *byteProgress {
	b := &byteProgress{Bar: progress.New(w), total: total}
	b.Begin(name, "bytes")
	return b
}

// Write implements io.Writer. It never fails.
func (b *byteProgress) Write(p []byte) (int, error) {
	b.done += int64(len(p))
	if b.total <= 0 { // the size of a pipe is unknown
		b.Show(0, humanize.IBytes(uint64(b.done)))
		return len(p), nil
	}
	b.Show(float64(b.done)/float64(b.total), humanize.IBytes(uint64(b.done))+" of "+humanize.IBytes(uint64(b.total)))
	return len(p), nil
}

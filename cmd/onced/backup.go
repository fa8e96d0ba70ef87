package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/terminal"
	"github.com/onced/onced/store"
)

type backupCommand struct {
	cli.ClusterFlags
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
func (c *backupCommand) Run(a *cli.App) error {
	file, err := cli.CreateDraft(c.File)
	if err != nil {
		return cli.Refuse(err)
	}
	defer os.Remove(file.Name())
	defer file.Close()
	info := backupInfo{File: c.File}
	err = c.TryNodes(a, func(n cli.NodeAPI) error {
		if _, err := file.Seek(0, io.SeekStart); err != nil {
			return cli.Final(err)
		}
		if err := file.Truncate(0); err != nil {
			return cli.Final(err)
		}
		return c.download(a, n, file, &info)
	})
	if err != nil {
		return err
	}
	if err := cli.Publish(file, c.File); err != nil {
		return err
	}
	if c.JSON() {
		return json.NewEncoder(a.Stdout).Encode(info)
	}
	fmt.Fprintf(a.Stdout, "%s: %s with all records of cluster %s up to log entry %d, from %s\n",
		info.File, humanize.IBytes(uint64(info.Bytes)), info.Cluster, info.Index, info.Node)
	if info.Key != "" {
		fmt.Fprintf(a.Stdout, "It is encrypted, and can be restored only with the key %s.\n", info.Key)
	}
	return nil
}

// download copies a node's backup to file and verifies it.
func (c *backupCommand) download(a *cli.App, n cli.NodeAPI, file *os.File, info *backupInfo) error {
	const stallTimeout = time.Minute
	ctx, cancel := context.WithCancel(a.Ctx)
	defer cancel()
	stalled := time.AfterFunc(stallTimeout, cancel)
	defer stalled.Stop()
	path := "/v1/backup"
	if c.Stale {
		path += "?stale=true"
	}
	response, err := n.Open(ctx, http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	bar := newByteProgress(a.Stderr, "backup", response.ContentLength)
	defer bar.Finish()
	var writeErr error
	to := &disk.Writer{File: file}
	backup, err := store.VerifyBackup(io.TeeReader(response.Body, writerFunc(func(p []byte) (int, error) {
		stalled.Reset(stallTimeout)
		bar.Write(p)
		n, err := to.Write(p)
		writeErr = err
		return n, err
	})))
	writeErr = cmp.Or(writeErr, to.Wait())
	switch {
	case writeErr != nil:
		return cli.Final(writeErr)
	case err != nil:
		return fmt.Errorf("%s: %w", n.URL, err)
	}
	if info.Key, err = store.BackupKey(io.NewSectionReader(file, 0, backup.Bytes)); err != nil {
		return cli.Final(err)
	}
	info.Bytes, info.Index, info.Node = backup.Bytes, backup.Index, n.URL
	info.Cluster = response.Header.Get(httpapi.BackupClusterHeader)
	return nil
}

type writerFunc func(p []byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// byteProgress shows how many bytes were written to it.
type byteProgress struct {
	*terminal.Bar
	done, total int64
}

func newByteProgress(w io.Writer, name string, total int64) *byteProgress {
	b := &byteProgress{Bar: terminal.NewBar(w), total: total}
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

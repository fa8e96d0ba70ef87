package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cmd/onced/internal/backup"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/internal/terminal"
	"github.com/onced/onced/store"
)

type restoreCommand struct {
	offlineFlags
	File string `arg:"" optional:"" help:"Backup file to restore, or - for standard input. For a directory, restore its newest scheduled backup."`
	From string `placeholder:"CONFIG" help:"Take the backup from backup_s3 or backup_dir in this configuration file, and its key from encryption_key_file. Without FILE, take the newest one."`
}

// find returns the location and the name of the backup.
func (c *restoreCommand) find(ctx context.Context) (source backup.Destination, name string, err error) {
	switch info, statErr := os.Stat(c.File); {
	case c.From != "":
		name = c.File
		source, err = config.LoadBackupDestination(c.From)
	case c.File == "":
		err = errors.New("no backup specified: name a file or a directory, or set --from")
	case statErr != nil && strings.HasPrefix(c.File, "s3://"):
		err = errors.New("for a backup in a bucket, set --from to a configuration file with backup_s3")
	case statErr == nil && info.IsDir():
		source = backup.Dir(c.File)
	default:
		source, name, err = backup.Dir(filepath.Dir(c.File)), filepath.Base(c.File), statErr
	}
	if err == nil && name == "" {
		name, err = backup.Newest(ctx, source)
	}
	return source, name, err
}

// Run creates the data directory of a new cluster's first node.
func (c *restoreCommand) Run(a *cli.App) error {
	if c.File == "-" && c.From == "" {
		return c.restore(a, "the standard input", a.Stdin, 0)
	}
	source, name, err := c.find(a.Ctx)
	if err != nil {
		return cli.Refuse(err)
	}
	file, size, err := source.Open(a.Ctx, name)
	if err != nil {
		return cli.Refuse(err)
	}
	defer file.Close()
	return c.restore(a, name, file, size)
}

// restore reads a backup of size bytes. The size is 0 if it is unknown.
func (c *restoreCommand) restore(a *cli.App, name string, file io.Reader, size int64) error {
	settings, err := c.config(a)
	if err != nil {
		return err
	}
	if c.From != "" && c.EncryptionKeyFile == "" {
		// A backup that is not encrypted can be restored without the keys, and any other is refused below.
		if *settings.EncryptionKeys, err = c.configuredKeys(); err != nil {
			fmt.Fprintf(a.Stderr, "onced: continuing without the encryption keys of %s: %s\n", c.From, cli.ErrorLine(err))
		}
	}
	bar := newByteProgress(a.Stderr, "restore", size)
	settings.Progress = recordProgress{bar.Bar, a.Ctx}
	id, origin, err := cluster.Restore(settings, io.TeeReader(contextReader{a.Ctx, file}, bar))
	bar.Finish()
	if errors.Is(err, store.ErrDamaged) {
		return fmt.Errorf("%s is not a complete backup: %w", name, err)
	}
	if err != nil {
		return cli.OfflineError(err)
	}
	fmt.Fprintf(a.Stdout, "Restored %s. Verified records: %s.\n", name, terminal.Thousands(origin.Records))
	fmt.Fprintf(a.Stdout, `Created the new cluster %s with node %s in %s.

It has the records of cluster %s up to log entry %d, written at %s.
Records written after the backup are missing. Content that was erased after
the backup is back, so repeat those erasures.
`, id, c.NodeID, c.DataDir, origin.ClusterID, origin.Index, time.UnixMilli(origin.Clock).UTC().Format(time.RFC3339))
	printNewGap(a.Stdout, origin.Routes)
	printSuspendedTokens(a, origin.SuspendedTokens)
	fmt.Fprint(a.Stdout, nextSteps)
	if origin.Converted {
		fmt.Fprint(a.Stdout, tokensAdvice)
	}
	return nil
}

// configuredKeys returns the encryption keys of the configuration file in --from.
func (c *restoreCommand) configuredKeys() (crypt.Ring, error) {
	file, err := config.EncryptionKeyFileIn(c.From)
	if err != nil {
		return nil, err
	}
	return config.ReadEncryptionKeys(file, c.DataDir)
}

// contextReader fails after its context has ended.
type contextReader struct {
	ctx context.Context
	io.Reader
}

func (r contextReader) Read(p []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, errInterrupted
	}
	return r.Reader.Read(p)
}

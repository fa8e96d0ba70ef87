package setupcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/onced/onced/cmd/onced/internal/backup"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/s3"
)

// BackupFlags are the flags of init that say where backups go.
type BackupFlags struct {
	BackupDir         string `xor:"backups" placeholder:"DIR" help:"Save backups in this directory, which should be the same network storage on all nodes."`
	BackupBucket      string `xor:"backups" and:"bucket" placeholder:"URL" help:"Save backups in https://ENDPOINT/BUCKET instead."`
	BackupCredentials string `and:"bucket" placeholder:"FILE" help:"The bucket's keys, in the format of '~/.aws/credentials'. The nodes get only the profile in AWS_PROFILE, or 'default'."`
}

// hiddenDirs matches the directories that the node's unit cannot see, or that a reboot empties.
var hiddenDirs = regexp.MustCompile(`^/(home|root|run|tmp|var/tmp)(/|$)`)

// checkDir returns an error unless a new cluster's node can have the directory to itself.
func (c *BackupFlags) checkDir(l layout) error {
	if c.BackupDir == "" {
		return fmt.Errorf("choose where backups go. Set --backup-bucket, or mount network storage on all nodes, and set --backup-dir to it. "+
			"With --backup-dir %s and no such storage, they vanish with the machines", l.BackupDir())
	}
	if !plainPath.MatchString(c.BackupDir) {
		return errors.New("--backup-dir: use an absolute path without spaces or special characters")
	}
	c.BackupDir = filepath.Clean(c.BackupDir)
	inside := func(dir, other string) bool {
		relative, err := filepath.Rel(other, dir)
		return err == nil && filepath.IsLocal(relative)
	}
	for _, dir := range []string{l.DataDir(), l.SettingsDir()} {
		if inside(c.BackupDir, dir) || inside(dir, c.BackupDir) {
			return fmt.Errorf("--backup-dir: choose a directory apart from %s", dir)
		}
	}
	if l.root == "" && hiddenDirs.MatchString(c.BackupDir) {
		return fmt.Errorf("--backup-dir: systemd hides %s from the node; choose another directory, such as %s", c.BackupDir, l.BackupDir())
	}
	if _, err := os.ReadDir(c.BackupDir); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("--backup-dir: %w", err)
	}
	if !isEmpty(c.BackupDir) && c.BackupDir != l.BackupDir() {
		return fmt.Errorf("--backup-dir: %s has other files; choose a directory of its own, such as %[1]s/%s", c.BackupDir, l.Name())
	}
	return nil
}

func isEmpty(dir string) bool {
	entries, _ := os.ReadDir(dir)
	return !slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() != "lost+found" })
}

// bucket returns the bucket and the nodes' credentials, unless the store refuses them.
func (c *BackupFlags) bucket(a *cli.App) (*s3.Config, []byte, error) {
	bucket, err := s3.ParseURL(c.BackupBucket)
	if err != nil {
		return nil, nil, fmt.Errorf("--backup-bucket: expected https://ENDPOINT/BUCKET: %w", err)
	}
	bucket.CredentialsFile = c.BackupCredentials
	credentials, err := s3.CopyProfile(c.BackupCredentials)
	if err != nil {
		return nil, nil, fmt.Errorf("--backup-credentials: %w", err)
	}
	store, err := backup.OpenBucket(bucket)
	if err != nil {
		return nil, nil, fmt.Errorf("--backup-bucket: %w", err)
	}
	ctx, cancel := context.WithTimeout(a.Ctx, cli.ReadTimeout)
	defer cancel()
	if responds, err := store.Try(ctx); err != nil && responds {
		return nil, nil, fmt.Errorf("--backup-bucket: %s refuses to list the bucket %s: %w", bucket.Endpoint, bucket.Bucket, err)
	} else if err != nil { // A firewall can still be closed.
		fmt.Fprintf(a.Stderr, "warning: the bucket does not respond, so check the first backup with onced status: %s\n", cli.ErrorLine(err))
	}
	return &bucket, credentials, nil
}

// prepareBackups creates a directory for backups that the package does not know, and lets its unit write there.
func (f folder) prepareBackups(a *cli.App, o owner, dir string) error {
	if isEmpty(dir) { // One with files can belong to another program.
		if err := f.prepareDir(a, o, dir); err != nil {
			return err
		}
	}
	if !f.hasUnit() {
		return nil
	}
	path := "/etc/systemd/system/" + f.unit() + ".service.d/onced-install.conf"
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if err := writeFile(path, []byte("[Service]\nReadWritePaths=-"+dir+"\n"), 0o644, -1); err != nil {
		return err
	}
	return run("systemctl", "daemon-reload")
}

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/onced/onced/backup"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/store"
)

// offlineFlags are the flags of commands that change a data directory while no node uses it.
type offlineFlags struct {
	DataDir string `required:"" placeholder:"DIR" help:"Data directory of the node."`
	NodeID  string `required:"" placeholder:"NAME" help:"Name of the node."`
	Address string `name:"cluster-advertise" default:"127.0.0.1:8481" placeholder:"HOST:PORT" help:"Address at which other nodes reach it. The node corrects the address when it becomes the leader (${default})."`
}

func (f offlineFlags) config(a *app) cluster.OfflineConfig {
	return cluster.OfflineConfig{
		NodeID: f.NodeID, DataDir: f.DataDir, Address: f.Address,
		Logger: a.newLogger("warn", "text"),
	}
}

// offlineError returns a refusal if the data directory was not changed because of its state.
func offlineError(err error) error {
	if cluster.Refused(err) || errors.Is(err, store.ErrNotEmpty) || errors.Is(err, store.ErrLocked) {
		return refusal{err}
	}
	return err
}

// nextSteps is printed after a command has created a new cluster.
const nextSteps = `
Next steps:
  1. If the nodes have a cluster_id setting, change it to the new ID.
  2. Start this node as usual.
  3. Start each other node with an empty data directory, and with --replace and
     its own name.
`

type restoreCommand struct {
	offlineFlags
	File string `arg:"" optional:"" help:"Backup file to restore, or - for standard input. For a directory, restore its newest scheduled backup."`
	From string `placeholder:"CONFIG" help:"Take the backup from backup_s3 or backup_dir in this configuration file. Without <file>, take the newest one."`
}

// find returns the location and the name of the backup.
func (c *restoreCommand) find(ctx context.Context) (source backup.Destination, name string, err error) {
	switch info, statErr := os.Stat(c.File); {
	case c.From != "":
		name = c.File
		source, err = config.LoadBackupDestination(c.From)
	case c.File == "":
		err = errors.New("no backup specified: name a file or a directory, or set --from")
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
func (c *restoreCommand) Run(a *app) error {
	if c.File == "-" && c.From == "" {
		return c.restore(a, "the standard input", a.stdin, 0)
	}
	source, name, err := c.find(a.ctx)
	if err != nil {
		return refusal{err}
	}
	file, size, err := source.Open(a.ctx, name)
	if err != nil {
		return refusal{err}
	}
	defer file.Close()
	return c.restore(a, name, file, size)
}

// restore reads a backup of size bytes. The size is 0 if it is unknown.
func (c *restoreCommand) restore(a *app, name string, file io.Reader, size int64) error {
	bar := newByteProgress(a.stderr, "restore", size)
	id, origin, err := cluster.Restore(c.config(a), io.TeeReader(contextReader{a.ctx, file}, bar))
	bar.Finish()
	if errors.Is(err, store.ErrDamaged) {
		return fmt.Errorf("%s is not a complete backup: %w", name, err)
	}
	if err != nil {
		return offlineError(err)
	}
	fmt.Fprintf(a.stdout, "Restored %s.\n", name)
	fmt.Fprintf(a.stdout, `Created the new cluster %s with node %s in %s.

It has the records of cluster %s up to log entry %d, written at %s.
Records written after the backup are missing. If clients retry those requests,
the operations run again.
`+nextSteps, id, c.NodeID, c.DataDir, origin.ClusterID, origin.Index, time.UnixMilli(origin.Clock).UTC().Format(time.RFC3339))
	return nil
}

// contextReader fails after its context has ended.
type contextReader struct {
	ctx context.Context
	io.Reader
}

func (r contextReader) Read(p []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, errors.New("interrupted")
	}
	return r.Reader.Read(p)
}

type recoverCommand struct {
	offlineFlags
	Yes string `placeholder:"CLUSTER_ID" help:"Confirm with the cluster's ID instead of typing it."`
}

// Run describes the consequences, asks for confirmation, and creates the new cluster.
func (c *recoverCommand) Run(a *app) (err error) {
	recovery, err := cluster.PlanRecovery(c.config(a))
	if err != nil {
		return offlineError(err)
	}
	defer func() { err = errors.Join(err, recovery.Close()) }()
	printPlan(a.stdout, recovery.Plan)
	confirmed := c.Yes
	if confirmed == "" {
		fmt.Fprint(a.stdout, "\nType the cluster's ID to continue: ")
		confirmed = a.readLine()
	}
	if confirmed != recovery.Plan.ClusterID {
		return refusal{fmt.Errorf("nothing was changed, because %.80q is not the cluster's ID", confirmed)}
	}
	id, _, err := recovery.Run()
	if err != nil {
		return err
	}
	fmt.Fprintf(a.stdout, `
Created the new cluster %s with node %s as its only member.
`+nextSteps, id, c.NodeID)
	return nil
}

// readLine reads a line from the standard input. It returns "" if the command is interrupted.
func (a *app) readLine() string {
	lines := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(a.stdin).ReadString('\n')
		lines <- strings.TrimSpace(line)
	}()
	select {
	case line := <-lines:
		return line
	case <-a.ctx.Done():
		return ""
	}
}

// printPlan prints what a person must know before a recovery.
func printPlan(w io.Writer, p cluster.RecoveryPlan) {
	members := []string{}
	for _, m := range p.Members {
		members = append(members, m.ID+" at "+m.Address)
	}
	t := newTable(w)
	fmt.Fprintf(t, "cluster\t%s\n", p.ClusterID)
	fmt.Fprintf(t, "this node\t%s\n", p.NodeID)
	fmt.Fprintf(t, "last known members\t%s\n", strings.Join(members, ", "))
	fmt.Fprintf(t, "last log entry\tterm %d, index %d, written at %s\n", p.LastTerm, p.LastIndex, p.LastStamp.Format(time.RFC3339))
	fmt.Fprintf(t, "last entry in the table\tindex %d\n", p.Applied)
	t.Flush()
	if p.Removed {
		fmt.Fprintln(w, "\nWARNING: This node was removed from the cluster. It does not have later records.")
	}
	fmt.Fprintf(w, `
Recover a cluster only if a majority of its nodes is lost for good.

  - Records that other nodes have acknowledged and this node does not have are
    LOST. If clients retry those requests, the operations run again. Choose the
    node whose last log entry has the highest term and, within it, the highest
    index.
  - The last %d log entries of this node may not have been acknowledged. All of
    them take effect.
  - This node becomes a new cluster with a new ID. The old nodes must never
    start again with their data directories: a majority of them would continue
    the old cluster.
`, p.Undecided)
}

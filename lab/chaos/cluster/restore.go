//go:build linux

package cluster

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/lab/chaos/internal/access"
)

func (c *Cluster) backupFile() string { return filepath.Join(c.options.Dir, "backup") }

// operate runs an onced command as the operator.
func (c *Cluster) operate(ctx context.Context, args ...string) error {
	command := exec.CommandContext(ctx, c.options.Binary, args...)
	command.Env = []string{"ONCED_NODES=" + strings.Join(c.URLs(), ","), "ONCED_TOKEN=" + access.Operator}
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("onced %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}

// Backup makes the backup for the next Restore.
func (c *Cluster) Backup(ctx context.Context) error { return c.operate(ctx, "backup", c.backupFile()) }

// Restore kills all nodes and gateways, and creates a new cluster from the backup, which it then deletes. It waits until
// the new nodes are ready. They take over the seats, and the cluster has a gap until EndGap.
func (c *Cluster) Restore(ctx context.Context, timeout time.Duration) error {
	for _, g := range c.standaloneGateways() {
		g.Kill()
	}
	lost := c.Nodes()
	for _, n := range lost {
		n.Kill()
	}
	first, err := c.takeSeat(lost[0], lost[0])
	if err != nil {
		return err
	}
	first.Join = ""
	first.Settings["peers"] = "" // Otherwise, it would get the members of the old cluster.
	args := []string{"restore", "--data-dir", first.Data, "--node-id", first.Name, "--cluster-advertise", first.Peer}
	if c.options.Encrypt {
		args = append(args, "--encryption-key-file", c.keyFile())
	}
	if err := c.operate(ctx, append(args, c.backupFile())...); err != nil {
		return err
	}
	for _, old := range lost[1:] {
		if _, err := c.takeSeat(old, first); err != nil {
			return err
		}
	}
	if err := c.Start(); err != nil {
		return err
	}
	if err := c.WaitReady(ctx, timeout); err != nil {
		return err
	}
	return os.Remove(c.backupFile())
}

var gapWarning = regexp.MustCompile("^" + reports.HintWarning + "(the cluster has a gap in its keys|.* keys (that )?the cluster has lost)")

// isAboutGap reports whether an alarm is one of the warnings that follow a restore.
func isAboutGap(alarm string) bool { return gapWarning.MatchString(alarm) }

// WaitNoGap waits until no node warns about a gap.
func (c *Cluster) WaitNoGap(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return harness.Poll(ctx, func() error {
		for _, n := range c.Nodes() {
			status, err := n.Status(ctx)
			if err != nil {
				return err
			}
			if i := slices.IndexFunc(status.Hints, isAboutGap); i >= 0 {
				return fmt.Errorf("%s still reports %q", n.Name, status.Hints[i])
			}
		}
		return nil
	})
}

// EndGap ends the gaps of one service.
func (c *Cluster) EndGap(ctx context.Context, s *Service) error {
	return c.operate(ctx, "gap", "end", "--yes", "--service", s.Name)
}

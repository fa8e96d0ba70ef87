//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/s3/s3test"
	"github.com/onced/onced/lab/nodes"
)

// TestScheduledBackup restores a backup that the second leader has made, and compares all records.
func TestScheduledBackup(t *testing.T) {
	t.Parallel()
	for setting, destination := range map[string]any{"backup_dir": t.TempDir(), "backup_s3": s3test.New(t).Config} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, func(n *nodes.Node) {
				n.Settings = nodes.Settings{setting: destination, "backup_interval": "1s", "backup_keep": 1}
			})
			var records []written
			for i := range 40 {
				records = append(records, complete(c, fmt.Sprintf("k-%d", i), i))
			}
			first := c.leader()
			c.waitBackup(first)
			first.Kill()
			_, err := c.Reserve(t.Context(), reservation("held", "holder"))
			c.must(err)
			want, err := c.List(t.Context(), onced.ListRequest{})
			c.must(err)
			c.waitBackup(c.leader(first))
			run(t, "status", "--nodes", strings.Join(c.URLs(), ",")).want(t, 3, "newest backup: ", "s ago")
			c.Kill()

			restored := newCluster(t, 1, nil)
			source := "--from=" + filepath.Join(c.dir, "n1.yaml")
			restore := []string{"restore", "--data-dir", restored.Nodes[0].Data, "--node-id", "n1"}
			run(t, append(restore, source, "no-such-backup")...).want(t, 2, "no-such-backup")
			if dir, ok := destination.(string); ok {
				source = dir
			}
			run(t, append(restore, source)...).want(t, 0, "Restored onced-")
			restored.start()
			got, err := restored.List(t.Context(), onced.ListRequest{})
			c.must(err)
			if diff := cmp.Diff(want.Records, got.Records); diff != "" || len(got.Records) != len(records)+1 {
				t.Errorf("got %d records, original (-) and restored (+):\n%s", len(got.Records), diff)
			}
			restored.verify(records)
		})
	}
}

// waitBackup waits until a node reports a backup that has started after the call.
func (c *cluster) waitBackup(n *nodes.Node) {
	c.t.Helper()
	start := onced.InstantOf(time.Now())
	eventually(c.t, func() error {
		s, err := n.Status(c.t.Context())
		if at, _ := s.NewestBackup(); err == nil && at <= start {
			return errors.New("there is no new backup")
		}
		return err
	})
}

func TestOverdueBackup(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, func(n *nodes.Node) { n.Settings = nodes.Settings{"backup_dir": os.DevNull, "backup_interval": "1s"} })
	c.start()
	eventually(t, func() error {
		o := run(t, "status", "--nodes", c.URLs()[0])
		if o.code != 3 || !strings.Contains(o.text, "the first backup is overdue: backups are failing on n1: listing "+os.DevNull) {
			return fmt.Errorf("exit code %d: %s", o.code, o.text)
		}
		return nil
	})
}

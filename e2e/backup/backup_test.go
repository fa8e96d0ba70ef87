//go:build e2e && linux

package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/s3test"
)

// TestScheduledBackup restores a backup that the second leader has made, and compares all records.
func TestScheduledBackup(t *testing.T) {
	t.Parallel()
	for setting, destination := range map[string]any{"backup_dir": t.TempDir(), "backup_s3": s3test.New(t).Config} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			c := rig.StartCluster(t, func(n *harness.Node) {
				n.Settings = harness.Settings{setting: destination, "backup_interval": "1s", "backup_keep": 1}
			})
			var records []rig.Written
			for i := range 40 {
				records = append(records, rig.Complete(c, fmt.Sprintf("k-%d", i), i))
			}
			first := c.AwaitLeader()
			c.WaitBackup(first)
			first.Kill()
			_, err := c.Reserve(t.Context(), rig.Reservation("held", "holder"))
			c.Must(err)
			want, err := c.List(t.Context(), onced.ListRequest{})
			c.Must(err)
			c.WaitBackup(c.AwaitLeader(first))
			rig.Run(t, "status", "--nodes", strings.Join(c.URLs(), ",")).Want(t, 3, "newest backup: ", "s ago")
			c.Kill()

			restored := rig.NewCluster(t, 1, nil)
			source := "--from=" + filepath.Join(c.Dir, "n1.yaml")
			restore := []string{"restore", "--data-dir", restored.Nodes[0].Data, "--node-id", "n1"}
			rig.Run(t, append(restore, source, "no-such-backup")...).Want(t, 2, "no-such-backup")
			if dir, ok := destination.(string); ok {
				source = dir
			}
			rig.Run(t, append(restore, source)...).Want(t, 0, "Restored onced-")
			restored.StartNodes()
			got, err := restored.List(t.Context(), onced.ListRequest{})
			c.Must(err)
			if diff := cmp.Diff(want.Records, got.Records); diff != "" || len(got.Records) != len(records)+1 {
				t.Errorf("got %d records, original (-) and restored (+):\n%s", len(got.Records), diff)
			}
			restored.Verify(records)
		})
	}
}

func TestOverdueBackup(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, 1, func(n *harness.Node) {
		n.Settings = harness.Settings{"backup_dir": os.DevNull, "backup_interval": "1s"}
	})
	c.StartNodes()
	rig.Eventually(t, func() error {
		o := rig.Run(t, "status", "--nodes", c.URLs()[0])
		if o.Code != 3 || !strings.Contains(o.Text, "the first backup is overdue: backups are failing on n1: listing "+os.DevNull) {
			return fmt.Errorf("exit code %d: %s", o.Code, o.Text)
		}
		return nil
	})
}

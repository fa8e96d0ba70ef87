//go:build exhaustive

package cluster_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/cluster"
	"github.com/onced/onced/internal/wire"
	"github.com/onced/onced/lab/faultfs"
	"github.com/onced/onced/store"
)

// TestInterruptedRecovery interrupts a recovery at each write. The node must refuse to start until
// the recovery was repeated.
func TestInterruptedRecovery(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1, nil)
	for i := range 5 {
		write(t, c.nodes[0], fmt.Sprintf("k%d", i))
	}
	oldCluster := c.nodes[0].LocalStatus().ClusterID
	c.stopAll()
	interrupted := errors.New("interrupted")
	refusals := 0
	for n := 1; ; n++ {
		dir := filepath.Join(t.TempDir(), "data")
		if err := os.CopyFS(dir, os.DirFS(c.dirs[0])); err != nil {
			t.Fatal(err)
		}
		cfg := c.offlineConfig(0)
		cfg.DataDir = dir
		r, err := cluster.PlanRecovery(cfg)
		if err != nil {
			t.Fatal(err)
		}
		_ = r.Close()
		count, step := 0, ""
		cfg.FS = faultfs.New(vfs.Default, func(op faultfs.Op) error {
			if !faultfs.IsWrite(op) || faultfs.InDatabase(op) {
				return nil
			}
			if count++; count == n {
				step = op.Path
				return interrupted
			}
			return nil
		})
		r, err = cluster.PlanRecovery(cfg)
		if err == nil {
			_, _, err = r.Run()
			_ = r.Close() // returns the same error
		}
		if step == "" {
			if err != nil {
				t.Fatal(err)
			}
			break
		}
		if !errors.Is(err, interrupted) {
			t.Errorf("write %d, %s: got the error %v", n, step, err)
		}
		d, openErr := store.Open(dir, store.Options{Fatal: func(error) {}})
		if openErr == nil {
			id, _ := d.Identity()
			recovered := id.ClusterID != oldCluster // only the last sync has failed
			if meta := d.Table().Meta(); id.ClusterID == "" || meta.ClusterID != id.ClusterID || (meta.LastToken > store.TokenGap) != recovered {
				t.Errorf("write %d, %s: the directory can be opened, but the recovery is incomplete: %+v, %+v", n, step, id, meta)
			}
			_ = d.Close()
		} else if !errors.Is(openErr, store.ErrUnfinished) || !strings.Contains(openErr.Error(), "onced recover again") {
			t.Errorf("write %d, %s: opening the directory: got the error %v, want ErrUnfinished", n, step, openErr)
		} else {
			refusals++
		}
		cfg.FS = nil
		r, err = cluster.PlanRecovery(cfg)
		if err != nil {
			t.Fatalf("write %d, %s: repeating the recovery: %v", n, step, err)
		}
		newID, _, err := r.Run()
		if err := errors.Join(err, r.Close()); err != nil {
			t.Fatalf("write %d, %s: repeating the recovery: %v", n, step, err)
		}
		if !wire.Descends(newID, oldCluster) {
			t.Errorf("write %d, %s: callers of cluster %s would not follow to %s", n, step, oldCluster, newID)
		}
	}
	if refusals < 8 {
		t.Errorf("the directory was refused after %d writes, want at least 8", refusals)
	}
}

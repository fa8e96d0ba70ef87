package cluster_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/onced/onced/cluster"
)

func (c *testCluster) offlineConfig(i int) cluster.OfflineConfig {
	return cluster.OfflineConfig{NodeID: c.peers[i].ID, DataDir: c.dirs[i], Address: "127.0.0.1:1", Logger: testLogger(c.t)}
}

func TestRefusedRecovery(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1, nil)
	c.stopAll()
	for name, change := range map[string]func(*cluster.OfflineConfig){
		"missing directory":         func(c *cluster.OfflineConfig) { c.DataDir = filepath.Join(t.TempDir(), "none") },
		"empty directory":           func(c *cluster.OfflineConfig) { c.DataDir = t.TempDir() },
		"directory of another node": func(c *cluster.OfflineConfig) { c.NodeID = "n7" },
		"no name":                   func(c *cluster.OfflineConfig) { c.NodeID = "" },
	} {
		cfg := c.offlineConfig(0)
		change(&cfg)
		if _, err := cluster.PlanRecovery(cfg); !cluster.Refused(err) {
			t.Errorf("%s: got the error %v, want a refusal", name, err)
		}
		if files, _ := os.ReadDir(cfg.DataDir); cfg.DataDir != c.dirs[0] && len(files) > 0 {
			t.Errorf("%s: PlanRecovery has created %v", name, files)
		}
	}
}

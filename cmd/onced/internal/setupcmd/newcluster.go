package setupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/store"
)

// instead is the advice for someone who runs init where a cluster is or was.
const instead = "A new cluster would run all retries again: to replace a machine or restore a backup, see docs/production.md. " +
	"For a second cluster, set --instance."

// checkNewCluster returns an error unless this is the first node's machine, and nothing hints at an earlier cluster.
func (s *setup) checkNewCluster(backupDir string) error {
	l, first := s.layout, s.nodes[0].host
	if err := l.checkRights(); err != nil {
		return err
	}
	if !isLocal(first) {
		return fmt.Errorf("%s is not an address of this machine; run onced init on the first node, because it creates the cluster there", first)
	}
	traces := []string{l.SettingsDir() + "/" + nodeFile, cmp.Or(backupDir, l.BackupDir()) + "/*.backup", l.DataDir() + "/*"}
	for _, pattern := range traces {
		paths, _ := filepath.Glob(pattern) // init refuses a directory with special characters.
		for _, path := range paths {
			if filepath.Base(path) != "lost+found" {
				return fmt.Errorf("this machine has or had a cluster, because %s exists. %s To start over, see docs/cluster.md#start-over", path, instead)
			}
		}
	}
	for _, address := range s.addresses(clusterPort) {
		if conn, err := net.DialTimeout("tcp", address, time.Second); err == nil {
			conn.Close()
			return fmt.Errorf("a node or another program already listens at %s. %s", address, instead)
		}
	}
	return nil
}

// createDataDir gives the first node the state in which it has chosen the cluster's ID. When it starts, it invites the other
// nodes, like any node that creates a cluster. keyFile does not have to exist.
func (s *setup) createDataDir(keyFile string) error {
	if !exists(keyFile) {
		keyFile = ""
	}
	keys, err := crypt.Load(keyFile)
	if err != nil {
		return err
	}
	owner, err := s.layout.owner(nodeProgram)
	if err != nil {
		return err
	}
	path, name := s.layout.DataDir(), s.nodes[0].Name
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	dir, err := store.Open(path, store.Options{Fatal: func(error) {}, Keys: keys}) // Each write also returns its error.
	if err != nil {
		return err
	}
	err = dir.SetIdentity(store.Identity{ClusterID: s.clusterID, NodeID: name, ServerID: peer.NewServerID(name), Phase: store.PhaseCreating})
	return errors.Join(err, dir.Close(), owner.take(path))
}

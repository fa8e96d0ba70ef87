//go:build e2e && linux

package storage

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/faults"
	"github.com/onced/onced/lab/testenv"
)

// TestBrokenDisk breaks the disk of the leader. The leader ends, because it would otherwise send
// heartbeats that prevent an election (hashicorp/raft#503). The other nodes continue, and the node
// can return after the repair.
func TestBrokenDisk(t *testing.T) {
	t.Parallel()
	c := rig.StartCluster(t, func(n *harness.Node) { n.Env = faults.Files(n.Data).Env() })
	for _, fault := range []string{"stall", "input/output error"} {
		leader := c.AwaitLeader()
		w := c.Write(fault[:5])
		w.Wait(10)
		c.Must(faults.Files(leader.Data).BreakDisk(fault))
		message := fault
		if fault == "stall" {
			message = "stalled for more than"
		}
		rig.WantExit(t, &leader.Process, 1, message)
		w.Wait(10)
		w.Stop()
		c.Must(faults.Files(leader.Data).RepairDisk())
		c.StartNodes(leader)
		c.Verify(w.Acknowledged())
	}
}

// TestFullDisk fills the disk of a node under load. The node ends, and the cluster continues
// without it.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, 3, nil)
	full := c.Nodes[0]
	c.Must(os.Mkdir(full.Data, 0o700))
	testenv.Root(t, "mounting a small file system", unix.Mount("tmpfs", full.Data, "tmpfs", 0, "size=24m,mode=700"))
	t.Cleanup(func() {
		full.Kill()
		if err := unix.Unmount(full.Data, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	c.StartNodes()
	w := c.Write("full")
	w.Wait(20)
	ballast := filepath.Join(full.Data, "ballast")
	file, err := os.Create(ballast)
	c.Must(err)
	for block := make([]byte, 4096); err == nil; {
		_, err = file.Write(block)
	}
	c.Must(file.Close())
	rig.WantExit(t, &full.Process, 1, "no space left on device", "is full: enlarge it")
	w.Wait(20)
	w.Stop()
	c.Must(os.Remove(ballast))
	c.Must(unix.Mount("tmpfs", full.Data, "tmpfs", unix.MS_REMOUNT, fmt.Sprintf("size=%dm", 512)))
	c.StartNodes(full)
	c.Verify(w.Acknowledged())
}

//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/onced/onced/lab/faults"
	"github.com/onced/onced/lab/nodes"
	"github.com/onced/onced/lab/testenv"
)

// TestBrokenDisk breaks the disk of the leader. The leader ends, because it would otherwise send
// heartbeats that prevent an election (hashicorp/raft#503). The other nodes continue, and the node
// can return after the repair.
func TestBrokenDisk(t *testing.T) {
	t.Parallel()
	c := startCluster(t, func(n *nodes.Node) { n.Env = faults.Files(n.Data).Env() })
	for _, fault := range []string{"stall", "input/output error"} {
		leader := c.leader()
		w := c.write(fault[:5])
		w.wait(10)
		c.must(faults.Files(leader.Data).BreakDisk(fault))
		message := fault
		if fault == "stall" {
			message = "stalled for more than"
		}
		wantExit(t, &leader.Process, 1, message)
		w.wait(10)
		w.stop()
		c.must(faults.Files(leader.Data).RepairDisk())
		c.start(leader)
		c.verify(w.acknowledged())
	}
}

// TestFullDisk fills the disk of a node under load. The node ends, and the cluster continues
// without it.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	full := c.Nodes[0]
	c.must(os.Mkdir(full.Data, 0o700))
	testenv.Root(t, "mounting a small file system", unix.Mount("tmpfs", full.Data, "tmpfs", 0, "size=24m,mode=700"))
	t.Cleanup(func() {
		full.Kill()
		if err := unix.Unmount(full.Data, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	c.start()
	w := c.write("full")
	w.wait(20)
	ballast := filepath.Join(full.Data, "ballast")
	file, err := os.Create(ballast)
	c.must(err)
	for block := make([]byte, 4096); err == nil; {
		_, err = file.Write(block)
	}
	c.must(file.Close())
	wantExit(t, &full.Process, 1, "no space left on device", "is full: enlarge it")
	w.wait(20)
	w.stop()
	c.must(os.Remove(ballast))
	c.must(unix.Mount("tmpfs", full.Data, "tmpfs", unix.MS_REMOUNT, fmt.Sprintf("size=%dm", 512)))
	c.start(full)
	c.verify(w.acknowledged())
}

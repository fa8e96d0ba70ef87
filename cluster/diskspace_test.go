package cluster_test

import (
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/internal/intake"
)

// TestFullCluster names each case after its nodes, which have room, are low on space, or are down.
func TestFullCluster(t *testing.T) {
	for name, full := range map[string]bool{
		"low":                     true,
		"low room room":           false,
		"low low room":            true,
		"low low low":             true,
		"low room down":           true,
		"room room down":          false,
		"low room room room down": false,
	} {
		t.Run(name, func(t *testing.T) {
			states := strings.Fields(name)
			disks := make([]fakeDisk, len(states))
			adjust := func(cfg *cluster.Config) {
				disk := &disks[cfg.NodeID[1]-'1']
				disk.free.Store(enoughSpace)
				cfg.CommitTimeout = time.Second // for fewer messages
				cfg.FS = disk.fs()
			}
			withVirtualNodes(t, len(states), adjust, func(c *virtualCluster) {
				held := c.checkReserve(0, "held", "")
				for i, state := range states {
					switch state {
					case "low":
						disks[i].free.Store(lowSpace)
					case "down":
						c.stop(i)
					}
				}
				for _, wait := range []time.Duration{3 * time.Second, 8 * time.Second} {
					time.Sleep(wait)
					for i, state := range states {
						if state != "down" {
							c.checkFull(i, full, full || state == "room")
						}
					}
				}
				done := onced.CompleteRequest{ID: id("held"), Token: held.Token, Response: response("done")}
				if _, err := c.nodes[0].Complete(c.t.Context(), done); err != nil {
					c.t.Errorf("Complete() = %v", err)
				}
				c.checkReserve(0, "held", "replayed")
				for i := range disks {
					disks[i].free.Store(enoughSpace)
				}
				time.Sleep(7 * time.Second)
				c.checkFull(0, false, true)
			})
		})
	}
}

// checkFull checks what a node does with a new key, and what it tells operators and load balancers.
func (c *virtualCluster) checkFull(i int, full, ready bool) {
	c.t.Helper()
	n, name := c.nodes[i], c.peers[i].ID
	_, err := n.Reserve(c.t.Context(), onced.ReserveRequest{ID: id(name + time.Now().Format("0405")), Fingerprint: "f"})
	refused := err != nil && onced.AsProblem(err).Refused == intake.Disk
	if refused != full || (err != nil) != full {
		c.t.Errorf("%s: Reserve() = %v, want a refusal: %t", name, err, full)
	}
	if err := n.Ready(); (err == nil) != ready {
		c.t.Errorf("%s: Ready() = %v, want ready: %t", name, err, ready)
	}
	status := n.Status(c.t.Context())
	status.Assess(time.Now())
	if problems := strings.Join(status.Problems, "\n"); strings.Contains(problems, "refuses new keys") != full {
		c.t.Errorf("%s has the problems %q, want full: %t", name, problems, full)
	}
}

func TestFullClusterWaitsForItsLastNode(t *testing.T) {
	disks := make([]fakeDisk, 3)
	adjust := func(cfg *cluster.Config) {
		disk := &disks[cfg.NodeID[1]-'1']
		disk.free.Store(enoughSpace)
		cfg.CommitTimeout, cfg.FS = time.Second, disk.fs()
	}
	withVirtualNodes(t, 3, adjust, func(c *virtualCluster) {
		c.complete(c.reserve(onced.ReserveRequest{ID: id("expiring"), Retention: 10 * time.Second}), 200)
		disks[1].free.Store(lowSpace)
		disks[2].free.Store(lowSpace)
		time.Sleep(5 * time.Second)
		disks[1].free.Store(enoughSpace)
		time.Sleep(15 * time.Second)
		c.checkFull(0, true, true)
		time.Sleep(15 * time.Second)
		c.checkFull(0, false, true)
	})
}

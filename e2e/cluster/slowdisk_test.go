//go:build e2e && linux

package cluster

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/faults"
	"github.com/onced/onced/lab/testenv"
)

// diskCluster is a cluster whose nodes have gateways to one service, and disks that a test can slow down.
type diskCluster struct {
	*rig.Cluster
	service *rig.Upstream
}

func startDiskCluster(t *testing.T) diskCluster {
	service := rig.NewUpstream(t)
	return diskCluster{rig.StartCluster(t, func(n *harness.Node) {
		n.Env = faults.Files(n.Data).Env()
		n.Settings["gateway"] = rig.GatewaySettings(n.Gateway, service.URL, harness.Settings{"match": "POST /{path}"})
	}), service}
}

// pay sends one charge to each of the nodes at once. Each must succeed at the first attempt, and run once.
func (s diskCluster) pay(order string, through ...*harness.Node) {
	s.T.Helper()
	var charges sync.WaitGroup
	for _, n := range through {
		charges.Go(func() {
			path := "/" + order + "-" + n.Name
			first, retry := rig.Charge(n.Gateway, path), rig.Charge(n.Gateway, path)
			if count := s.service.Count(path); first.Status != 201 || retry.Body != first.Body || count != 1 {
				s.T.Errorf("%s ran %d times; first response: %s; retry: %s", path, count, first, retry)
			}
		})
	}
	charges.Wait()
}

// waitForStatus waits until onced status ends with the code and prints the text.
func (s diskCluster) waitForStatus(code int, text string) {
	s.T.Helper()
	rig.Eventually(s.T, func() error {
		if o := rig.Run(s.T, "status", "--nodes", strings.Join(s.URLs(), ",")); o.Code != code || !strings.Contains(o.Text, text) {
			return fmt.Errorf("status ended with %d, want %d and %q:\n%s", o.Code, code, text, o.Text)
		}
		return nil
	})
}

func (s diskCluster) term(n *harness.Node) uint64 {
	s.T.Helper()
	status, err := n.Status(s.T.Context())
	s.Must(err)
	return status.Term
}

// TestSlowLeader expects that a leader steps aside, and that charges succeed even through its own gateway.
func TestSlowLeader(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]string{"slow": "sync: 2s", "stalled": "stall"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startDiskCluster(t)
			slow := s.AwaitLeader()
			s.Must(faults.Files(slow.Data).BreakDisk(fault))
			s.pay("first", s.Nodes...)
			s.AwaitLeader(slow)
			if !slow.Running() {
				t.Fatal("the charges have waited until the node stopped")
			}
			s.waitForStatus(3, "the disk of "+slow.Name+" is slow, or the node lacks CPU time")
			rig.Eventually(t, func() error {
				m, err := slow.Metrics(t.Context())
				if slowDisk := m[`onced_finding{kind="slow_disk"}`]; err != nil || slowDisk != 1 || m["onced_leader"] != 0 || m["onced_ready"] != 0 {
					return fmt.Errorf("slow_disk %v, leader %v, ready %v, error %v", slowDisk, m["onced_leader"], m["onced_ready"], err)
				}
				return nil
			})

			s.Must(faults.Files(slow.Data).RepairDisk())
			s.waitForStatus(0, "healthy")
			s.pay("repaired", s.Nodes...)
		})
	}
}

// TestSlowMajority expects slow charges rather than none, if the majority needs a slow disk.
func TestSlowMajority(t *testing.T) {
	t.Parallel()
	const delay = 550 * time.Millisecond // longer than the election timeout
	for name, choose := range map[string]func(leader *harness.Node, followers []*harness.Node) (slow, down []*harness.Node){
		"leader":   func(l *harness.Node, f []*harness.Node) (_, _ []*harness.Node) { return []*harness.Node{l}, f[:1] },
		"follower": func(_ *harness.Node, f []*harness.Node) (_, _ []*harness.Node) { return f[1:], f[:1] },
		"all":      func(l *harness.Node, f []*harness.Node) (_, _ []*harness.Node) { return append(f, l), nil },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startDiskCluster(t)
			leader := s.AwaitLeader()
			slow, down := choose(leader, s.Except(leader))
			for _, n := range down {
				n.Kill()
			}
			for _, n := range slow {
				s.Must(faults.Files(n.Data).SlowDisk(delay))
			}
			term := s.term(leader)
			rig.Complete(s.Cluster, "key", 0)
			// A gateway starts an operation only if a write takes less than a second, so only with one slow disk.
			if len(slow) == 1 {
				rig.Eventually(t, func() error {
					if r := rig.Charge(leader.Gateway, "/order"); r.Status != 201 {
						return fmt.Errorf("%s", r)
					}
					return nil
				})
				if count := s.service.Count("/order"); count != 1 {
					t.Errorf("the charge ran %d times", count)
				}
			}
			for _, n := range slow {
				s.waitForStatus(3, "the disk of "+n.Name+" is slow")
			}
			// A busy machine can cause an election of its own. Leadership that circles causes one for each write.
			if elections := s.term(leader) - term; elections > 1 {
				t.Errorf("there were %d elections", elections)
			}
		})
	}
}

// delaySyncs delays each sync of a running node in the kernel's interface. Unlike faults.Files, that includes the syncs
// of Raft's term and vote.
func delaySyncs(t *testing.T, n *harness.Node, delay time.Duration) {
	t.Helper()
	strace := exec.Command("strace", "-f", "-o", os.DevNull, "-p", fmt.Sprint(n.PID()), "-e", "trace=fsync,fdatasync",
		"-e", fmt.Sprintf("inject=fsync,fdatasync:delay_enter=%d", delay.Microseconds()))
	messages, err := strace.StderrPipe()
	if err == nil {
		err = strace.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		strace.Process.Kill()
		strace.Wait()
	})
	switch line, _ := bufio.NewReader(messages).ReadString('\n'); {
	case strings.Contains(line, "not permitted"):
		testenv.Root(t, "tracing a node", syscall.EPERM)
	case !strings.Contains(line, "attached"):
		t.Fatalf("strace: %s", line)
	}
}

// TestElectionWithSlowDisk kills the successor of a slow leader. The election then needs the slow node, which takes
// longer to store its vote than a message may take.
func TestElectionWithSlowDisk(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "strace")
	s := startDiskCluster(t)
	slow := s.AwaitLeader()
	delaySyncs(t, slow, 600*time.Millisecond)
	successor := s.AwaitLeader(slow)
	s.pay("fast", s.Nodes...)
	successor.Kill()
	rig.Complete(s.Cluster, "key", 0)
	for _, n := range s.Nodes {
		path := "/fast-" + n.Name
		rig.Eventually(t, func() error {
			if r := rig.Charge(slow.Gateway, path); r.Status != 201 {
				return fmt.Errorf("%s", r)
			}
			return nil
		})
		if count := s.service.Count(path); count != 1 {
			t.Errorf("%s ran %d times", path, count)
		}
	}
}

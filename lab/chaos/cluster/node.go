//go:build linux

package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/internal/access"
	"github.com/onced/onced/lab/faults"
)

// Node is a node of the cluster.
type Node struct {
	*harness.Node // addresses, files, and queries
	faults.Files  // controls the clock, the disk, and the table

	// MayEnd is set by a fault that can end the process at any time until its next start.
	MayEnd bool
	// Killed is set if Kill or Stop has been called since the last start.
	Killed bool
	// Damaged is set if a fault changed the node's files. The node may then end whenever it reads
	// them.
	Damaged bool

	cluster *Cluster
	seat    int
	process process
	disk    string // directory above the data directory, with its own file system in a namespace
	starts  atomic.Int32

	hasDamagedTable atomic.Bool
	hasUnreadDamage bool // see ReadDamagedTable
}

// process runs a node: a *harness.Node or a container.
type process interface {
	Start() error
	Running() bool
	Err() error // waits for the end
	Signal(syscall.Signal) error
	Kill()                            // waits for the end
	Stop(timeout time.Duration) error // returns an error if the process had to be killed
}

// newNode configures a node for a seat and mounts its disk.
func (c *Cluster) newNode(n *harness.Node, seat int) (*Node, error) {
	node := &Node{Node: n, cluster: c, seat: seat, process: n, disk: n.Data, Files: faults.Files(n.Data)}
	if c.network != nil {
		_, port, _ := net.SplitHostPort(n.Peer)
		n.API, n.Gateway, n.Peer = seatIP(seat)+":8480", seatIP(seat)+":8080", seatIP(seat)+":"+port
		n.Redis = seatIP(seat) + ":6379"
	} else if old := c.seats[seat]; old != nil {
		n.API, n.Gateway, n.Redis = old.API, old.Gateway, old.Redis
	}
	n.Data = filepath.Join(node.disk, "data")
	n.Env = append(node.Env(), faults.LogBytes(400_000)) // small, so that a node needs a snapshot after a few seconds
	n.Settings = harness.Settings{
		"cluster_secret_file": c.secretFile(), "request_timeout": requestTimeout.String(), "drain_timeout": "3s",
		"gateway_secret_file": c.secretFile(), "gateway": c.services[0].gatewaySettings(n.Gateway), "redis_addr": n.Redis,
	}
	if c.options.Private {
		n.Token = access.Operator
		n.Settings["tokens_file"] = c.tokensFile()
		n.Settings["no_auth"] = false
	}
	if c.options.Encrypt {
		n.Settings["encryption_key_file"] = c.keyFile()
	}
	if c.options.Plain {
		n.Env = nil
		delete(n.Settings, "request_timeout")
	}
	return node, node.mountDisk()
}

// Start starts the node unless it is running.
func (n *Node) Start() error {
	if n.Running() {
		return nil
	}
	end := n.unexpectedEnd()
	if err := n.process.Start(); err != nil {
		return fmt.Errorf("starting %s: %w", n.Name, err)
	}
	if end != "" {
		n.cluster.mu.Lock()
		n.cluster.unexpectedEnds = append(n.cluster.unexpectedEnds, end)
		n.cluster.mu.Unlock()
	}
	n.MayEnd, n.Killed = false, false
	n.starts.Add(1)
	return nil
}

// Starts returns how often the node was started.
func (n *Node) Starts() int { return int(n.starts.Load()) }

// Running reports whether the node was started and has not ended.
func (n *Node) Running() bool { return n.process.Running() }

// Kill kills the node with SIGKILL and waits for its end.
func (n *Node) Kill() {
	n.MayEnd, n.Killed = true, true
	n.process.Kill()
}

// Stop ends the node with SIGTERM. It returns an error if the node had to be killed.
func (n *Node) Stop() error {
	n.MayEnd, n.Killed = true, true
	return n.process.Stop(45 * time.Second) // the stop_grace_period of docker-compose.yml
}

// Pause stops the node with SIGSTOP until Resume.
func (n *Node) Pause() { _ = n.process.Signal(syscall.SIGSTOP) } // fails only if the node has ended

// Resume undoes Pause.
func (n *Node) Resume() { _ = n.process.Signal(syscall.SIGCONT) }

// ErrEnded is returned while waiting for a node that has ended.
var ErrEnded = errors.New("the node has ended")

// ready returns nil if the node is ready.
func (n *Node) ready(ctx context.Context) error {
	if !n.Running() {
		return harness.Permanent(fmt.Errorf("%w: %s", ErrEnded, n.EndReason()))
	}
	return n.Get(ctx, "/readyz", nil)
}

// WaitReady waits until the node is ready. If the node has ended, the error wraps ErrEnded and
// contains the reason.
func (n *Node) WaitReady(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return harness.Poll(ctx, func() error { return n.ready(ctx) })
}

// unexpectedEnd describes how the node ended, or returns "" if it is running or a fault explains
// its end.
func (n *Node) unexpectedEnd() string {
	if n.Starts() == 0 || n.MayEnd || n.Damaged || n.Running() {
		return ""
	}
	n.cluster.saveLogs()
	return fmt.Sprintf("%s ended unexpectedly: %v: %s", n.Name, n.process.Err(), n.EndReason())
}

// EndReason returns the line of the log that explains why the node ended.
func (n *Node) EndReason() string {
	lines := strings.Split(n.LogTail(200), "\n")
	for _, line := range slices.Backward(lines) {
		for _, prefix := range []string{"onced: ", "panic: ", "fatal error: "} {
			if strings.HasPrefix(line, prefix) {
				return line
			}
		}
	}
	return lines[len(lines)-1]
}

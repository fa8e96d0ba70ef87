package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/report"
)

const (
	// failoverTimeout limits how long a client waits for a node that was killed.
	failoverTimeout = 2 * time.Second
	// pauseWindow is how long a pause is watched for. It must include the end of the pause.
	pauseWindow = 5 * time.Second
	// natsPauseWindow is longer, because the election timeout of NATS is up to 9 seconds.
	natsPauseWindow = 20 * time.Second
)

// failover measures how long no operation succeeds after the leader is killed.
func (r *workloadRun) failover(ctx context.Context) error {
	leader, err := r.system.Leader(ctx)
	if err != nil {
		return err
	}
	window := pauseWindow
	if r.name == "nats" {
		window = natsPauseWindow
	}
	defer time.AfterFunc(time.Second, leader.Kill).Stop()
	pause := longestPause(ctx, r.system.APIs, window)
	r.add(report.Metric{Name: "Pause after the leader is killed", Unit: "s"}, pause.Seconds())
	return r.restart(ctx, leader)
}

// cutOff measures how long no operation succeeds after the leader has lost its connections to the
// other nodes. Clients still reach all nodes. It starts a cluster of its own, whose nodes are
// connected through relays.
func (r *workloadRun) cutOff(ctx context.Context) error {
	dir, err := os.MkdirTemp(r.scratch, "cutoff-")
	if err != nil {
		return err
	}
	network := &relays{closed: make(chan struct{})}
	defer network.close()
	var preparing error
	measured := r.system.Cluster.Nodes[0]
	cluster, err := harness.NewCluster(harness.ClusterOptions{Binary: measured.Args[0], Dir: dir, Count: 3, Configure: func(n *harness.Node) {
		n.Env = measured.Env
		addr, err := harness.FreeAddr()
		n.Settings["cluster_addr"], n.Settings["cluster_advertise"] = addr, n.Peer
		preparing = errors.Join(preparing, err, network.listen(n.Peer, n.Name, addr), r.programs.Disks.Mount(n.Data))
	}})
	if err := errors.Join(err, preparing); err != nil {
		return err
	}
	defer cluster.Kill()
	if err := errors.Join(cluster.Start(), cluster.WaitReady(ctx)); err != nil {
		return err
	}
	leader, err := cluster.WaitLeader(ctx)
	if err != nil {
		return err
	}
	defer time.AfterFunc(time.Second, func() { network.cutOff.Store(&leader.Name) }).Stop()
	pause := longestPause(ctx, cluster.URLs(), pauseWindow)
	r.add(report.Metric{Name: "Pause after the leader is cut off", Unit: "s"}, pause.Seconds())
	return nil
}

// longestPause writes pairs during the window and returns the longest time in which none succeeded.
func longestPause(ctx context.Context, apis []string, window time.Duration) time.Duration {
	group := clients.New(apis, 16, failoverTimeout)
	defer group.Close()
	keys := clients.NewKeys(responseBytes)
	o := harness.LoadOptions{Callers: len(group), Duration: window}
	return harness.RunLoad(ctx, o, func(_ context.Context, caller, i int) error {
		err := keys.Pair(group[caller], i)
		if err != nil {
			group[caller].Next()
		}
		return err
	}).Stall
}

// restart restarts a process that was killed.
func (r *workloadRun) restart(ctx context.Context, p *harness.Process) error {
	if p.Running() {
		return nil
	}
	return errors.Join(p.Start(), r.system.WaitReady(ctx))
}

// relays forward the connections between nodes until one of the nodes is cut off.
type relays struct {
	cutOff    atomic.Pointer[string] // the name of that node
	listeners []net.Listener
	closed    chan struct{}
}

func (r *relays) close() {
	close(r.closed)
	for _, l := range r.listeners {
		l.Close()
	}
}

// listen forwards connections to the node with the given name, which listens on target.
func (r *relays) listen(addr, name, target string) error {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	r.listeners = append(r.listeners, listener)
	go func() {
		for {
			caller, err := listener.Accept()
			if err != nil {
				return
			}
			go r.forward(caller, name, target)
		}
	}()
	return nil
}

// forward forwards a connection. Its first bytes contain the caller's server ID, which begins with
// the caller's name and a slash.
func (r *relays) forward(caller net.Conn, name, target string) {
	defer caller.Close()
	preface := make([]byte, 1024)
	n, err := caller.Read(preface)
	if err != nil {
		return
	}
	node, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer node.Close()
	// As in a real network, nothing tells the nodes that their messages are lost.
	copyAll := func(to io.Writer, from io.Reader) {
		buffer := make([]byte, 64<<10)
		for {
			n, err := from.Read(buffer)
			if cut := r.cutOff.Load(); cut != nil && (*cut == name || bytes.Contains(preface, []byte(*cut+"/"))) {
				<-r.closed
			}
			if _, writeErr := to.Write(buffer[:n]); err != nil || writeErr != nil {
				return
			}
		}
	}
	go func() {
		defer caller.Close()
		copyAll(caller, node)
	}()
	copyAll(node, io.MultiReader(bytes.NewReader(preface[:n]), caller))
}

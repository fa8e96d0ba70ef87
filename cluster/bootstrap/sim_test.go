package bootstrap

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/store"
)

// world simulates nodes whose disks outlive their processes. Its fields from mu on are guarded by
// mu.
type world struct {
	t     *testing.T
	net   *memnet.Network
	peers []Peer

	mu          sync.Mutex
	nodes       map[string]*simNode
	writes      int             // the number of durable steps so far
	crashAt     int             // the step at which its node crashes, or 0
	crashBefore bool            // the node crashes before the step instead of after it
	crashWipes  bool            // the crash also deletes the node's data directory
	clusterIDs  map[string]bool // every cluster ID that was ever stored
	bootstraps  []string        // the cluster ID of each bootstrap
	log         bytes.Buffer
}

// simNode is a node with a disk and possibly a running process. Its fields from identity on are
// guarded by world.mu.
type simNode struct {
	w     *world
	name  string
	addr  string
	join  string
	peers []Peer
	wg    sync.WaitGroup

	identity *store.Identity // on disk, like members
	members  []raft.Server   // in the Raft log

	link     *memnet.Node
	b        *Bootstrapper
	cancel   context.CancelFunc
	crashed  bool
	decision *Decision
	err      error
}

var errCrash = errors.New("the process has crashed")

func newWorld(t *testing.T, names ...string) *world {
	w := &world{t: t, net: memnet.New(), clusterIDs: make(map[string]bool), nodes: make(map[string]*simNode)}
	for _, name := range names {
		w.peers = append(w.peers, Peer{name, name + ":1"})
	}
	for _, p := range w.peers {
		w.nodes[p.ID] = &simNode{w: w, name: p.ID, addr: p.Address, peers: w.peers}
	}
	return w
}

// addJoiner adds a node that joins the cluster through the node at addr.
func (w *world) addJoiner(name, addr string) *simNode {
	n := &simNode{w: w, name: name, addr: name + ":1", join: addr}
	w.nodes[name] = n
	return n
}

// close stops all processes.
func (w *world) close() {
	for _, n := range w.nodes {
		n.kill()
	}
	w.net.Close()
}

// write performs a durable step of a node's process, or crashes the node there.
func (n *simNode) write(link *memnet.Node, step func()) error {
	w := n.w
	w.mu.Lock()
	if n.crashed || n.link != link { // a process that was killed writes nothing
		w.mu.Unlock()
		return errCrash
	}
	w.writes++
	crash := w.writes == w.crashAt
	if !crash || !w.crashBefore {
		step()
	}
	if crash {
		n.crashed = true
		if w.crashWipes {
			n.identity, n.members = nil, nil
		}
	}
	w.mu.Unlock()
	if !crash {
		return nil
	}
	go link.Close()
	<-link.Closed() // so that the node sends no response
	return errCrash
}

// process is the Storage of one process of a node.
type process struct {
	*simNode
	link *memnet.Node
}

func (n *simNode) Identity() (store.Identity, bool) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	if n.identity == nil {
		return store.Identity{}, false
	}
	return *n.identity, true
}

func (p process) SetIdentity(id store.Identity) error {
	return p.write(p.link, func() {
		p.w.clusterIDs[id.ClusterID] = true
		p.identity = &id
	})
}

func (n *simNode) raftMembers() []raft.Server {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	return n.members
}

// bootstrap stores the first members, and checks that each of them has stored the cluster's ID.
func (n *simNode) bootstrap(link *memnet.Node, d Decision) error {
	return n.write(link, func() {
		w := n.w
		w.bootstraps = append(w.bootstraps, d.ClusterID)
		for _, m := range d.Bootstrap {
			id := w.nodes[peer.NodeName(m.ID)].identity
			if !w.crashWipes && (id == nil || id.ClusterID != d.ClusterID || id.ServerID != string(m.ID)) {
				w.t.Errorf("bootstrapped with %s, whose identity is %+v", m.ID, id)
			}
		}
		n.members = d.Bootstrap
	})
}

// start starts the node's process, which refuses to add members.
func (n *simNode) start() {
	n.startWith(func(context.Context, JoinRequest) error { return errors.New("not the leader") })
}

func (n *simNode) startWith(admit func(context.Context, JoinRequest) error) {
	w := n.w
	serverID := peer.NewServerID(n.name)
	if id, ok := n.Identity(); ok {
		serverID = id.ServerID
	}
	link, err := w.net.Join(serverID, n.addr, nil)
	if err != nil {
		w.t.Error(err)
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	w.mu.Lock()
	n.link, n.cancel, n.crashed, n.err, n.decision = link, cancel, false, nil, nil
	w.mu.Unlock()
	b, err := New(Config{
		ServerID: serverID, Addr: n.addr, Peers: n.peers, Join: n.join, Link: link, Storage: process{n, link}, Admit: admit,
		HasState: func() bool { return len(n.raftMembers()) > 0 }, Members: n.raftMembers,
		Logger: slog.New(slog.NewTextHandler(w, nil)).With("node", n.name),
	})
	if err != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		n.err = err
		return
	}
	n.b = b
	n.wg.Go(func() {
		d, err := n.run(ctx, link)
		w.mu.Lock()
		defer w.mu.Unlock()
		n.decision, n.err = d, err
	})
}

// run does what a node does with a Decision.
func (n *simNode) run(ctx context.Context, link *memnet.Node) (*Decision, error) {
	d, err := n.b.Run(ctx)
	if err != nil {
		return nil, err
	}
	link.SetClusterID(d.ClusterID)
	if len(d.Bootstrap) > 0 {
		if err := n.bootstrap(link, d); err != nil {
			return nil, err
		}
		if err := n.b.Settle(); err != nil {
			return nil, err
		}
	}
	return &d, nil
}

// kill ends the process without any further writes, like SIGKILL.
func (n *simNode) kill() {
	n.w.mu.Lock()
	n.crashed = true
	link, cancel := n.link, n.cancel
	n.w.mu.Unlock()
	if link != nil {
		cancel()
		link.Close()
	}
	n.wg.Wait()
}

// wipe kills the process and deletes its data directory.
func (n *simNode) wipe() {
	n.kill()
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	n.identity, n.members = nil, nil
}

func (n *simNode) result() (*Decision, error) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	return n.decision, n.err
}

// startAll starts the nodes in the order of the peers and waits for their decisions.
func (w *world) startAll() {
	for _, p := range w.peers {
		w.nodes[p.ID].start()
	}
	w.settle()
}

// settle waits for up to a minute until each node has a Decision or an error. It restarts nodes
// that crash.
func (w *world) settle() {
	for range 600 {
		time.Sleep(100 * time.Millisecond)
		settled := true
		for _, n := range w.nodes {
			w.mu.Lock()
			crashed := n.crashed
			w.mu.Unlock()
			if crashed {
				n.kill()
				n.start()
			}
			d, err := n.result()
			settled = settled && (d != nil || err != nil)
		}
		if settled {
			return
		}
	}
}

// replicate copies the first members to every node's Raft log.
func (w *world) replicate() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.peers {
		w.nodes[p.ID].members = w.nodes[w.peers[0].ID].members
	}
}

// Write implements io.Writer for the nodes' logs.
func (w *world) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.log.Write(b)
}

func (w *world) logs() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.log.String()
}

// counts returns the number of cluster IDs, the bootstraps, and the number of durable steps.
func (w *world) counts() (clusterIDs int, bootstraps []string, writes int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.clusterIDs), slices.Clone(w.bootstraps), w.writes
}

// clusterID returns the ID of the cluster that was bootstrapped.
func (w *world) clusterID() string {
	w.t.Helper()
	_, bootstraps, _ := w.counts()
	if len(bootstraps) == 0 {
		w.t.Fatalf("no cluster was bootstrapped:\n%s", w.logs())
	}
	return bootstraps[0]
}

// refusal returns the reason why the node was refused, or "".
func (n *simNode) refusal() string {
	_, err := n.result()
	var refused *RefusedError
	if errors.As(err, &refused) {
		return refused.Error()
	}
	return ""
}

// String describes the node's state for test messages.
func (n *simNode) String() string {
	d, err := n.result()
	id, _ := n.Identity()
	return fmt.Sprintf("%s: decision %+v, error %v, identity %+v", n.name, cmp.Or(d, &Decision{}), err, id)
}

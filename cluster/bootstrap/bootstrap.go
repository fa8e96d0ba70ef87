package bootstrap

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/internal/seat"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/store"
)

// Link connects this node to the others. It is a part of [peer.Link].
type Link interface {
	Call(ctx context.Context, addr, path string, body []byte) ([]byte, error)
	HandleAny(path string, h peer.Handler)
}

// Storage stores the identity of the data directory. It is a part of [store.Dir] and safe for
// concurrent use.
type Storage interface {
	Identity() (store.Identity, bool)
	SetIdentity(store.Identity) error
}

// Config contains the settings and dependencies of a Bootstrapper.
type Config struct {
	ServerID  string // this node's Raft server ID, see peer.NewServerID
	Addr      string // the advertised address of this node's cluster port
	Peers     []Peer // the first members, including this node; empty for a cluster of one
	Join      string // the address of a member of the cluster to join, or ""
	Replace   string // the name of the member that this node replaces if its data directory is new, or ""
	ClusterID string // the only cluster that this node can belong to, or "" for any
	MaxLevel  uint32 // the highest feature level that this node supports
	Link      Link
	Storage   Storage
	Seat      *seat.Guard // decides whether a returning node may take part in Raft; optional
	Logger    *slog.Logger

	Keys     func() string        // returns JoinRequest.Keys; optional
	HasState func() bool          // reports whether the directory contains a Raft log entry or a snapshot
	Members  func() []raft.Server // returns the cluster's members, or none before Raft runs
	// IsTooOld reports whether the node at an address runs a release that this node cannot run beside; optional.
	IsTooOld func(ctx context.Context, addr string) bool
	// Admit has the leader add a learner. A *admin.MembershipError is final unless its status is 425.
	// After other errors, the node asks again.
	Admit func(context.Context, JoinRequest) error
}

// Decision says how to start Raft.
type Decision struct {
	ClusterID string
	Bootstrap []raft.Server // if not empty, bootstrap Raft with these members and call Settle
}

// Bootstrapper finds or creates the cluster of a node, and responds to other nodes that do the
// same.
type Bootstrapper struct {
	cfg    Config
	nodeID string
	wake   chan struct{} // ends the pause between two attempts

	identityMu sync.Mutex // held from reading the identity to replacing it

	mu         sync.Mutex
	seenHellos map[string]Hello // the last Hello that each peer has sent, by name; guarded by mu
}

// New returns a Bootstrapper whose Link responds to other nodes. It returns a *RefusedError if the
// settings are invalid.
func New(cfg Config) (*Bootstrapper, error) {
	b := &Bootstrapper{
		cfg: cfg, nodeID: peer.NodeName(cfg.ServerID), wake: make(chan struct{}, 1), seenHellos: make(map[string]Hello),
	}
	if err := b.checkSettings(); err != nil {
		return nil, &RefusedError{err}
	}
	b.cfg.Peers = sorted(cfg.Peers)
	cfg.Link.HandleAny(pathHello, handler(b.handleHello))
	cfg.Link.HandleAny(pathInvite, handler(b.handleInvite))
	cfg.Link.HandleAny(pathJoin, handler(b.handleJoin))
	return b, nil
}

func (b *Bootstrapper) checkSettings() error {
	if err := peer.CheckNodeID(b.nodeID); err != nil {
		return err
	}
	if b.cfg.Join == "" {
		return checkPeers(b.cfg.Peers, b.nodeID, b.cfg.Addr)
	}
	if len(b.cfg.Peers) > 0 {
		return errors.New("--peers creates a cluster and --join joins one: set only one of them")
	}
	if err := peer.CheckAddr(b.cfg.Join); err != nil {
		return fmt.Errorf("--join: %w", err)
	}
	if b.cfg.Join == b.cfg.Addr {
		return fmt.Errorf("--join is the address of this node itself, %s", b.cfg.Addr)
	}
	return nil
}

// Run returns how to start Raft. If the data directory has no identity yet, Run waits for the other
// nodes and logs which ones are missing.
//
// It returns a *RefusedError if the node must not start, the cause of ctx, or an error of the
// Storage.
func (b *Bootstrapper) Run(ctx context.Context) (Decision, error) {
	d, err := b.find(ctx)
	if err == nil {
		err = b.checkReleases(ctx, d.ClusterID, b.storedMembers())
	}
	if err == nil && b.cfg.Seat != nil {
		err = b.cfg.Seat.Enter(ctx)
	}
	return d, err
}

// Seat returns Config.Seat.
func (b *Bootstrapper) Seat() *seat.Guard { return b.cfg.Seat }

func (b *Bootstrapper) find(ctx context.Context) (Decision, error) {
	id, ok := b.cfg.Storage.Identity()
	switch {
	case ok:
		return b.resume(ctx, id)
	case b.cfg.HasState():
		return Decision{}, Refusef("the data directory is damaged: it contains a Raft log but no identity; "+
			"%s --replace %s", startAfresh, b.nodeID)
	case b.cfg.Join != "":
		return b.join(ctx)
	case len(b.cfg.Peers) <= 1 && b.cfg.ClusterID != "":
		return Decision{}, refuseCreate(b.cfg.ClusterID)
	case len(b.cfg.Peers) <= 1:
		return b.create(ctx)
	}
	return b.waitForPeers(ctx)
}

// resume continues from the phase in the data directory.
func (b *Bootstrapper) resume(ctx context.Context, id store.Identity) (Decision, error) {
	hasState := b.cfg.HasState()
	switch {
	case id.NodeID != b.nodeID:
		return Decision{}, Refusef("the data directory belongs to node %s of cluster %s, but --node-id is %s",
			id.NodeID, id.ClusterID, b.nodeID)
	case b.isOtherCluster(id.ClusterID):
		return Decision{}, Refusef("the data directory belongs to cluster %s, but --cluster-id is %s: "+
			"check --data-dir; after a restore or a recovery, set the new ID", id.ClusterID, b.cfg.ClusterID)
	case id.Phase == store.PhaseRemoved:
		return Decision{}, refuseRemoved(id)
	case b.cfg.Join != "" && (b.cfg.Seat != nil && b.cfg.Seat.Founder() || id.Phase == store.PhaseCreating && !hasState):
		return Decision{}, refuseFounder(id, b.cfg.Join)
	case hasState:
		return Decision{ClusterID: id.ClusterID}, b.Settle()
	case id.Phase == store.PhaseCreating:
		return b.inviteAll(ctx, id.ClusterID)
	case id.Phase == store.PhaseInvited:
		return Decision{ClusterID: id.ClusterID}, nil
	case id.Phase == store.PhaseJoining && len(b.contacts()) > 0:
		return b.requestAdmission(ctx, id.ClusterID)
	case id.Phase == store.PhaseJoining:
		return Decision{}, Refusef("this node has not finished joining cluster %s; start it with --join or --replace again", id.ClusterID)
	case id.Phase == store.PhaseMember:
		return Decision{}, Refusef("the data directory belongs to node %s of cluster %s, but its Raft log is gone. "+
			"A node that has lost its votes must not vote again: %s --replace %s",
			id.NodeID, id.ClusterID, startAfresh, id.NodeID)
	}
	return Decision{}, Refusef("the data directory has the phase %q, which this release does not know", id.Phase)
}

// isOtherCluster reports whether --cluster-id is set and differs from id.
func (b *Bootstrapper) isOtherCluster(id string) bool {
	return b.cfg.ClusterID != "" && id != b.cfg.ClusterID
}

// Settle records that this node has Raft state. Call it after bootstrapping Raft, and once Raft has
// its first entry.
func (b *Bootstrapper) Settle() error {
	b.identityMu.Lock()
	defer b.identityMu.Unlock()
	id, ok := b.cfg.Storage.Identity()
	if !ok || id.Phase == store.PhaseMember || id.Phase == store.PhaseRemoved {
		return nil
	}
	id.Phase = store.PhaseMember
	return b.cfg.Storage.SetIdentity(id)
}

// Removed records that this node was removed from its cluster, so that it never starts again on
// this data directory. It returns the *RefusedError to stop with.
func (b *Bootstrapper) Removed() error {
	b.identityMu.Lock()
	defer b.identityMu.Unlock()
	id, _ := b.cfg.Storage.Identity()
	id.Phase = store.PhaseRemoved
	return errors.Join(refuseRemoved(id), b.cfg.Storage.SetIdentity(id))
}

// setIdentity gives a new data directory its identity. If it has one already, setIdentity returns
// that one and false.
func (b *Bootstrapper) setIdentity(clusterID string, phase store.Phase) (id store.Identity, created bool, err error) {
	b.identityMu.Lock()
	defer b.identityMu.Unlock()
	if id, ok := b.cfg.Storage.Identity(); ok {
		return id, false, nil
	}
	id = store.Identity{ClusterID: clusterID, NodeID: b.nodeID, ServerID: b.cfg.ServerID, Phase: phase}
	return id, true, b.cfg.Storage.SetIdentity(id)
}

// NewClusterID returns 128 random bits in hexadecimal.
func NewClusterID() string {
	var id [16]byte
	_, _ = rand.Read(id[:]) // never returns an error
	return hex.EncodeToString(id[:])
}

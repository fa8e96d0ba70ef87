package cluster

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/bootstrap"
	"github.com/onced/onced/cluster/internal/catchup"
	"github.com/onced/onced/cluster/internal/clock"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/cluster/watch"
	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/store"
)

// Node is a node of the cluster.
//
// Besides the methods below, it has those of [keys.Calls], which are the calls of the key table:
//
//   - [onced.Keeper]: Reserve, Complete, Renew, Release, Get, List, Resolve, and Forget
//   - [onced.Guards]: Allow
//   - [admin.Checker]: Check
//   - [admin.Memory]: FindRemembered and AllowRemembered
//   - [onced.Lookups]: Questions and Answer
//   - [admin.History]: KeyHistory and ListDecisions
//   - [admin.Searcher]: Search
//   - [onced.Eraser]: Erase, which works with [Node.AwaitPurge]
//   - [admin.Transfer]: Import and Export
//   - [redistable.Values]: ReadValues and WriteValues
//   - [redistable.Markers]: ListMarkers and ResolveMarker
//   - [keys.Calls.Routes] and [keys.Calls.Discard]
//
// To read about them, run go doc github.com/onced/onced/cluster/internal/keys.Calls.
type Node struct {
	keyCalls
	tokenView

	cfg       Config
	log       *slog.Logger
	serverID  raft.ServerID // see peer.NewServerID
	startedAt onced.Instant

	dir           *store.Dir
	table         *store.Table
	link          peer.Link
	handlers      map[string]peer.Handler // of the calls from other nodes, by path
	bootstrapper  *bootstrap.Bootstrapper
	clock         *clock.Clock
	watchers      *watch.Watchers
	applier       *applier
	counters      *propose.Counters
	proposer      *propose.Proposer
	retrier       *propose.Retrier
	readIndex     sharedCall[leaderIndex] // asks the leader for its index
	verifiedIndex sharedCall[uint64]      // on the leader, returns the index after it has verified its leadership
	diskSpeed     sharedCall[admin.DiskDiagnosis]
	replays       *keys.ReplayCounter
	findings      *logs.Findings
	disk          diskWatch
	upkeep        *upkeep
	laggards      *catchup.Tracker
	receiver      *catchup.Receiver
	history       *committedHistory // set before raft
	checksums     checksums
	incident      atomic.Pointer[replicas.Incident] // as in the table; nil if there is none

	raft          atomic.Pointer[raft.Raft]   // nil until the node has found its cluster
	elected       watch.Value[bool]           // Raft's last leadership notification
	leader        watch.Value[propose.Leader] // the leader that serves, as this node knows it
	leaderless    atomic.Pointer[time.Time]   // since when no leader is known; nil with one
	servingTerm   atomic.Uint64               // the term in which this node serves as the leader, or 0
	leaderUpdate  sync.Mutex                  // held while leader is updated
	elections     elections                   // protected by leaderUpdate
	led           time.Time                   // when this node was last seen as the leader; zero after it has found another one
	members       atomic.Pointer[[]raft.Server]
	membersUpdate sync.Mutex    // held while members is replaced
	memberChange  chan struct{} // holds a value while the leader changes the membership
	silences      silences
	agreedLevel   atomic.Uint32 // the feature level that this leader has found in commonLevel, or 0
	raftConfig    sync.Mutex    // held while Raft's settings are changed

	notices     memberNotices
	unknown     atomic.Pointer[[]admin.UnknownKeys]     // as of the last count; nil before the first one
	groups      atomic.Pointer[[]admin.UnknownGroup]    // like unknown
	unconfirmed atomic.Pointer[admin.UnconfirmedOrders] // like unknown
	caughtUp    atomic.Bool                             // the node has had all entries of the leader at least once
	lowSpace    atomic.Pointer[store.Space]             // the disk's free space if it is too low, or nil
	fullAt      atomic.Pointer[time.Time]               // when the cluster was last known to be full; nil while it has room
	surveyNow   atomic.Bool                             // the next survey of the members' disks must not wait
	backingUp   atomic.Bool
	closing     atomic.Bool

	lost   atomic.Pointer[lostNote] // nil unless the node has left Raft
	losses lossReports
	left   watch.Value[bool] // true after lost is set

	ctx         context.Context // ends when the node fails or is shut down
	cancel      context.CancelFunc
	tasks       sync.WaitGroup // the background goroutines
	futures     sync.WaitGroup // the goroutines that wait for Raft's futures
	raftStopped chan struct{}

	done         chan struct{} // closed by fail
	failOnce     sync.Once
	err          atomic.Pointer[error]
	shutdownOnce sync.Once
	shutdownErr  error
}

// Done returns a channel that is closed when the node has stopped because of an error, which Err
// returns. The process should then call Shutdown and exit.
func (n *Node) Done() <-chan struct{} { return n.done }

// Err returns why the node has stopped, or nil.
func (n *Node) Err() error {
	if err := n.err.Load(); err != nil {
		return *err
	}
	return nil
}

// fail stops the node. It does not wait for anything, because Raft and the store call it.
func (n *Node) fail(err error) {
	n.failOnce.Do(func() {
		n.err.Store(&err)
		close(n.done)
		n.cancel()
		if Refused(err) {
			return
		}
		n.log.Error("this node stops", "error", err)
		if n.cfg.Fatal != nil {
			n.cfg.Fatal(err)
		}
	})
}

const (
	transferTimeout = time.Second
	futuresTimeout  = 2 * time.Second
	raftStopTimeout = 5 * time.Second
)

// Shutdown stops the node. It first waits for the pending cancels until ctx ends, and transfers
// leadership to another node.
func (n *Node) Shutdown(ctx context.Context) error {
	n.shutdownOnce.Do(func() { n.shutdownErr = n.shutdown(ctx) })
	return n.shutdownErr
}

func (n *Node) shutdown(ctx context.Context) error {
	n.closing.Store(true)
	if n.Err() == nil {
		if err := n.retrier.Drain(ctx); err != nil {
			n.log.Warn("shutting down", "error", err)
		}
		// This comes last, because a node may not be able to lead again after a transfer
		// (hashicorp/raft#696).
		if r := n.raft.Load(); r != nil && r.State() == raft.Leader && n.voterCount() > 1 {
			if err := n.transferLeadership(r, nil); err != nil {
				n.log.Warn("transferring leadership; the other nodes will hold an election", "error", err)
			}
		}
	}
	n.cancel()
	n.retrier.Close()
	n.proposer.Close()
	// After its own shutdown, Raft never completes some of its futures.
	waitTimeout(futuresTimeout, func() {
		n.tasks.Wait()
		n.proposer.Wait()
		n.futures.Wait()
	})
	r := n.raft.Load()
	if r == nil {
		return errors.Join(n.link.Close(), n.applier.closeMark(), n.dir.Close())
	}
	var err error
	stopped := waitTimeout(raftStopTimeout, func() {
		err = r.Shutdown().Error()
		close(n.raftStopped)
		n.tasks.Wait()
	})
	if !stopped {
		// A node that has lost leadership under load may have a goroutine of Raft that never ends.
		// The log is on disk, and the directory's lock ends with the process.
		n.log.Warn("Raft does not stop; exiting anyway")
		return n.link.Close()
	}
	return errors.Join(err, n.link.Close(), n.applier.closeMark(), n.dir.Close())
}

// waitTimeout calls f in the background. It returns true when f has returned, and false after the
// timeout.
func waitTimeout(timeout time.Duration, f func()) bool {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
		return false
	}
}

// withRequestTimeout returns a context that ends after the request timeout, or when this node
// stops.
func (n *Node) withRequestTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.RequestTimeout)
	stop := context.AfterFunc(n.ctx, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// waitFuture waits for a future of Raft, or until the node stops.
func (n *Node) waitFuture(f raft.Future) error {
	done := make(chan error, 1)
	n.futures.Go(func() { done <- f.Error() })
	select {
	case err := <-done:
		return err
	case <-n.ctx.Done():
		return propose.ErrClosed
	}
}

// ReloadTLS reloads the secrets or the certificates of the cluster port, unless that would cut this node off from other
// members. After an error, the old ones remain in use.
func (n *Node) ReloadTLS() error {
	if port, ok := n.link.(*peer.Port); ok {
		return port.ReloadTLSAmong(n.memberList())
	}
	return nil
}

// every calls f at each interval until ctx ends.
func every(ctx context.Context, interval time.Duration, f func()) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			f()
		case <-ctx.Done():
			return
		}
	}
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

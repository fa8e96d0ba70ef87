// Package keys implements the calls of the key table, such as reserve, list, erase, and import. A call reads this node's
// table, or submits a command and interprets its result.
//
// The package knows nothing of Raft, members, or leaders. It reaches the node only through [Node].
package keys

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/watch"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/store"
)

// Node is what the calls need from the node that they run on.
type Node interface {
	// Submit returns the result of a command. The error is the problem unavailable. With an error, unknown reports whether the
	// command may have been applied, or may still be. After an operator's change, this node's table has the command.
	Submit(ctx context.Context, c *command.Command, source propose.OwnerSource) (_ fsm.Result, unknown bool, _ error)
	// WaitForLeaderIndex waits until the table contains every write that was acknowledged before the call. It returns the
	// leader's time.
	WaitForLeaderIndex(ctx context.Context) (onced.Instant, error)
	// WithRequestTimeout returns a context that ends after the request timeout, or when the node stops.
	WithRequestTimeout(ctx context.Context) (context.Context, context.CancelFunc)
	// AwaitMinLevel waits until the cluster has the feature level below which it serves no writes. Submit does so by itself.
	AwaitMinLevel(ctx context.Context) error

	// Ready returns nil if the node can serve all calls, and otherwise the reason why not.
	Ready() error
	// CheckIntake returns a problem while the cluster takes no new keys, because it lacks a leader or disk space,
	// or because its tables differ.
	CheckIntake() error
	// IsReturning reports whether the node had not caught up since its start, but can ask a leader instead of its own table.
	// While it was down, an operator may have erased a response.
	IsReturning(ctx context.Context) bool
	// Fail stops the node, because its table cannot be read.
	Fail(err error)

	// CallReplays calls [ReplayCounter.Handle] on each other member. The response of one that is down is nil.
	CallReplays(ctx context.Context, request []byte) (responses [][]byte)
}

// Config contains the inputs of Calls. All fields are required.
type Config struct {
	Node     Node
	Table    *store.Table
	Watchers *watch.Watchers // of the table's rows
	Replays  *ReplayCounter
	Findings *logs.Findings
	Log      *slog.Logger

	Overloaded *atomic.Uint64 // counts the new keys that are refused because of an overload

	Wall           func() int64  // returns this node's clock, in milliseconds
	LeaseTolerance time.Duration // the time within which the end of a lease reaches the log
	// CheckResult returns an error if ResolveMarker must not replace a marker with a result.
	CheckResult func(key string, marker, result []byte, now time.Time) error
}

// Calls has the calls of the key table. It is safe for concurrent use.
type Calls struct {
	ctx      context.Context // ends when the node stops
	node     Node
	table    *store.Table
	watchers *watch.Watchers
	replays  *ReplayCounter
	log      *slog.Logger

	gate       intake.Gate
	line       *intake.Line
	overloaded *atomic.Uint64

	wall           func() int64
	leaseTolerance time.Duration
	checkResult    func(key string, marker, result []byte, now time.Time) error

	lanes            *lanes // for writes of the Redis port
	largeLanes       *lanes // for those that return the old value, which can be large
	dueLookups       dueLookups
	dueResumes       dueResumes
	oldGateways      oldGateways
	oldGatewayLogged atomic.Int64 // the cluster's time of the last warning of logOldGateway
}

// New returns the calls of a node. ctx ends when the node stops.
func New(ctx context.Context, cfg Config) Calls {
	return Calls{
		ctx: ctx, node: cfg.Node, table: cfg.Table, watchers: cfg.Watchers, replays: cfg.Replays, log: cfg.Log,
		// Refusing a call costs a node almost as much as serving it. With a lower floor, refusals would crowd out the work.
		gate: intake.Gate{Floor: intake.Burst, Log: cfg.Log}, line: intake.NewLine(), overloaded: cfg.Overloaded,
		wall: cfg.Wall, leaseTolerance: cfg.LeaseTolerance, checkResult: cfg.CheckResult,
		lanes: newLanes(fsm.Lanes), largeLanes: newLanes(1), oldGateways: oldGateways{findings: cfg.Findings},
	}
}

// retryAfter is the Retry-After of a call that failed because of the cluster. An election takes
// about that long.
const retryAfter = time.Second

// Unavailable returns the problem for a call that has no result.
func Unavailable(err error) error {
	p := onced.Problemf(onced.CodeUnavailable, "the cluster could not decide in time: %v", err)
	p.RetryAfter = retryAfter
	return p
}

// submit returns the result of a command. The error is the problem unavailable.
func (k *Calls) submit(ctx context.Context, c *command.Command, source propose.OwnerSource) (fsm.Result, error) {
	result, _, err := k.node.Submit(ctx, c, source)
	return result, err
}

// submitForRecord returns the record after a command.
func (k *Calls) submitForRecord(ctx context.Context, id onced.ID, c *command.Command) (onced.Record, error) {
	result, err := k.submit(ctx, c, propose.CallerOwner)
	if err != nil {
		return onced.Record{}, err
	}
	return fsm.RecordResult(id, result)
}

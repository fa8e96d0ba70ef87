package propose

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/onced/onced/cluster/watch"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
)

// Leader describes the cluster's leader, as this node knows it.
type Leader struct {
	Name string // "" if no leader is known
	Addr string // of its cluster port
	Term uint64
	Self bool // this node is the leader, and has applied all entries from earlier terms

	// Elsewhere means that no leader is known, because this node was the leader and has lost the
	// other nodes. They have probably elected a new one, so callers should ask them.
	Elsewhere bool
}

// Log is this node's log. The Proposer uses it while this node is the leader.
type Log interface {
	// Append adds an entry to the log. It returns soon and keeps data.
	Append(data []byte) Future
}

// Future is the pending result of a log entry.
type Future interface {
	// Wait returns one result for each command of the entry, and the entry's index. Its error wraps
	// ErrNotApplied or ErrUnknown. Any other error means ErrUnknown.
	Wait() (*command.Results, error)
}

// Forwarder sends frames to other nodes.
type Forwarder interface {
	// Forward passes a frame to Receive on the node at addr and returns the reply. It never sends
	// the frame twice. Its error wraps ErrNotApplied if nothing was sent or if Receive returned an
	// error. Any other error means ErrUnknown.
	Forward(ctx context.Context, addr string, frame []byte) ([]byte, error)
}

// Clock is the leader's clock.
type Clock interface {
	// Now returns the cluster's time in milliseconds, and whether this node is the leader.
	Now() (int64, bool)
	// Lag returns how far that time is behind the voters' clocks, in milliseconds.
	Lag() int64
}

// QueueLimit limits a part of the queue. A command of any size is accepted if that part is empty.
type QueueLimit struct {
	Commands int
	Bytes    int
}

// Config contains the settings and dependencies of a Proposer.
type Config struct {
	Log       Log
	Forwarder Forwarder
	Clock     Clock
	Leader    *watch.Value[Leader]
	Version   func() uint32 // returns the version of the next entry; defaults to fsm.BaseLevel

	MaxEntries     int           // the number of entries in flight on the leader; defaults to 4
	MaxFrames      int           // the number of frames in flight on a follower; defaults to 4
	MaxBatch       int           // the number of commands in an entry or frame; defaults to 2,000
	MaxBatchBytes  int           // the size of an entry or frame with several commands; defaults to 1 MiB
	MaxReplyBytes  int           // the size of the reply to a frame; defaults to 4 MiB
	ReserveLimit   QueueLimit    // for imports, locks of Redis clients, and reserves other than steps and resumes; defaults to 16,384 commands and 32 MiB
	HolderLimit    QueueLimit    // for all other commands; defaults to 65,536 commands and 256 MiB
	RequestTimeout time.Duration // the longest deadline of a command; defaults to 10 s
	Counters       *Counters
	Logger         *slog.Logger
}

func (c Config) withDefaults() Config {
	c.MaxEntries = cmp.Or(c.MaxEntries, 4)
	c.MaxFrames = cmp.Or(c.MaxFrames, 4)
	c.MaxBatch = cmp.Or(c.MaxBatch, 2000)
	c.MaxBatchBytes = cmp.Or(c.MaxBatchBytes, 1<<20)
	c.MaxReplyBytes = cmp.Or(c.MaxReplyBytes, 4<<20)
	c.ReserveLimit = cmp.Or(c.ReserveLimit, QueueLimit{Commands: 16_384, Bytes: 32 << 20})
	c.HolderLimit = cmp.Or(c.HolderLimit, QueueLimit{Commands: 65_536, Bytes: 256 << 20})
	c.RequestTimeout = cmp.Or(c.RequestTimeout, 10*time.Second)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Counters = cmp.Or(c.Counters, &Counters{})
	if c.Version == nil {
		c.Version = func() uint32 { return fsm.BaseLevel }
	}
	return c
}

// Counters are the metrics of a Proposer and a Retrier.
type Counters struct {
	Entries         atomic.Uint64 // appended to the log
	EntryCommands   atomic.Uint64
	EntryBytes      atomic.Uint64
	Frames          atomic.Uint64 // forwarded to the leader
	FrameCommands   atomic.Uint64
	RefusedReserves atomic.Uint64 // because the queue was full, or the node was overloaded
	RefusedHolders  atomic.Uint64 // other commands, because the queue was full
	Unknown         atomic.Uint64 // calls to Do that returned ErrUnknown
	GaveUp          atomic.Uint64 // calls to Submit that returned a GaveUpError
	Cancels         atomic.Uint64 // owners that were canceled
	CancelsPending  atomic.Int64
}

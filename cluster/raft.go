package cluster

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
)

// enqueueTimeout limits how long Raft's queue can block the proposer.
const enqueueTimeout = time.Second

// raftLog implements propose.Log.
type raftLog struct{ node *Node }

func (l raftLog) Append(entry []byte) propose.Future {
	r := l.node.raft.Load()
	if r == nil {
		return failedFuture{propose.ErrNoLeader}
	}
	return applyFuture{appended: time.Now(), ApplyFuture: r.Apply(entry, enqueueTimeout)}
}

type failedFuture struct{ err error }

func (f failedFuture) Wait() (*command.Results, error) { return nil, f.err }

type applyFuture struct {
	raft.ApplyFuture
	appended time.Time
}

func (f applyFuture) Wait() (*command.Results, error) {
	if err := f.Error(); err != nil {
		return nil, classifyRaftError(err)
	}
	switch r := f.Response().(type) {
	case *appliedEntry:
		results := &command.Results{
			Index: f.Index(), Results: make([]*command.Result, len(r.results)),
			CommitNs: int64(r.started.Sub(f.appended)), ApplyNs: int64(r.took),
		}
		for i := range r.results {
			results.Results[i] = fsm.EncodeResult(r.results[i])
		}
		return results, nil
	case error:
		return nil, r
	}
	return nil, fmt.Errorf("entry %d has no result: %w", f.Index(), errStopped)
}

// classifyRaftError returns an error that wraps either propose.ErrNotApplied or propose.ErrUnknown.
// After the three errors below, the entry is not in the log. After any other error, it may be: Raft
// returns ErrRaftShutdown also for entries that were appended, and ErrLeadershipLost or a disk
// error for entries that other nodes may have (hashicorp/raft#561).
func classifyRaftError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress), errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("%w: %w", propose.ErrNotApplied, err)
	}
	return fmt.Errorf("%w: %w", propose.ErrUnknown, err)
}

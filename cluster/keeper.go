package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/intake"
)

// keyCalls lets Node embed keys.Calls without an exported field.
type keyCalls = keys.Calls

// keysNode implements keys.Node. Node cannot, because the methods would be public.
type keysNode struct{ n *Node }

func (h keysNode) Submit(ctx context.Context, c *command.Command, source propose.OwnerSource) (_ fsm.Result, unknown bool, _ error) {
	// Most callers have a deadline already. The proposer itself ends the call when this node stops.
	if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > h.n.cfg.RequestTimeout {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, h.n.cfg.RequestTimeout)
		defer cancel()
	}
	if err := h.n.awaitMinLevel(ctx); err != nil {
		return fsm.Result{}, false, keys.Unavailable(err)
	}
	result, err := h.n.retrier.Submit(ctx, c, source)
	var gaveUp *propose.GaveUpError
	unknown = errors.As(err, &gaveUp) && gaveUp.Unknown
	switch {
	case err == nil:
		if isOperatorChange(c) && h.n.applier.index.wait(ctx, result.Index) != nil {
			return fsm.Result{}, true, keys.Unavailable(errors.New("this node has not applied the change yet"))
		}
		decoded, err := fsm.DecodeResult(result.Result)
		if err != nil {
			return fsm.Result{}, true, keys.Unavailable(err)
		}
		return decoded, false, nil
	case h.n.Err() != nil:
		err = errors.New("this node has stopped")
	case gaveUp != nil && errors.Is(err, propose.ErrNoLeader):
		err = errors.New(noLeaderDetail)
	case unknown:
		err = errors.New("the connection to the leader was lost during the call")
	}
	return fsm.Result{}, unknown, keys.Unavailable(err)
}

// isOperatorChange reports whether a follower must apply a command before it confirms it (spec §3.4). Otherwise, it could
// still replay a record that the command has deleted, erased, or replaced.
func isOperatorChange(c *command.Command) bool {
	return c.Decision != nil || c.GetErase() != nil || c.GetImport() != nil
}

func (h keysNode) WaitForLeaderIndex(ctx context.Context) (onced.Instant, error) {
	return h.n.waitForLeaderIndex(ctx)
}

func (h keysNode) WithRequestTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return h.n.withRequestTimeout(ctx)
}

func (h keysNode) AwaitMinLevel(ctx context.Context) error { return h.n.awaitMinLevel(ctx) }

func (h keysNode) Ready() error { return h.n.Ready() }

func (h keysNode) CheckIntake() error {
	if since := h.n.leaderless.Load(); since != nil && time.Since(*since) >= h.n.cfg.RequestTimeout {
		return intake.Refusal(onced.RefusedNoLeader, noLeaderDetail)
	}
	if h.n.fullAt.Load() != nil {
		return intake.Refusal(onced.RefusedDisk, fullDetail)
	}
	if h.n.checksums.isUndecided() {
		return intake.Refusal(onced.RefusedTablesDiffer, "the cluster refuses new keys, because the tables of its nodes differ")
	}
	return nil
}

const noLeaderDetail = "no leader is known; a majority of the nodes may be down or unreachable"

// returnGrace is how long after its start a node looks for a leader before it replays without one.
const returnGrace = 5 * time.Second

// IsReturning waits for a leader until returnGrace is over.
func (h keysNode) IsReturning(ctx context.Context) bool {
	if h.n.caughtUp.Load() {
		return false
	}
	ctx, cancel := context.WithDeadline(ctx, h.n.startedAt.Time().Add(min(returnGrace, h.n.cfg.RequestTimeout/2)))
	defer cancel()
	for {
		leader, changed := h.n.leader.Get()
		if leader.Name != "" || leader.Elsewhere {
			return !leader.Elsewhere
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

func (h keysNode) Fail(err error) { h.n.fail(err) }

func (h keysNode) CallReplays(ctx context.Context, request []byte) (responses [][]byte) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	for _, response := range h.n.callOthers(ctx, pathReplays, request) {
		responses = append(responses, response)
	}
	return responses
}

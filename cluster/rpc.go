package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/admin"
)

// The calls between nodes. Bodies are sequences of varints unless stated otherwise.
const (
	pathPropose   = "/cluster/propose"    // a frame of commands for the leader
	pathReadIndex = "/cluster/read-index" // returns the leader's applied index, term, and time
	pathClock     = "/cluster/clock"      // returns a clock.Answer
	pathTerm      = "/cluster/term"       // returns the node's term and the last index of its log
	pathChecksum  = "/cluster/checksum"   // see checksums.handle
	pathState     = "/cluster/state"      // returns a memberState in JSON; see memberNotices.revisions for the request
	pathReplays   = "/cluster/replays"    // returns the admin.Replays of an onced.ID, both in JSON
	pathFull      = "/cluster/full"       // tells a member that the cluster is full; see handleSpace

	// These calls also work before the nodes have formed a cluster.
	pathDiagnose  = "/cluster/diagnose"   // returns an admin.NodeDiagnosis in JSON
	pathWallClock = "/cluster/wall-clock" // returns the node's wall clock, in milliseconds

	// The bodies of these calls are JSON, see memberRequest.
	pathAddMember    = "/cluster/add-member"
	pathRemoveMember = "/cluster/remove-member"
	pathIsMember     = "/cluster/is-member"
)

func (n *Node) registerHandlers() {
	n.handle(pathPropose, n.proposer.Receive)
	n.handle(pathReadIndex, n.handleReadIndex)
	n.handle(pathClock, func(context.Context, []byte) ([]byte, error) {
		a := n.clock.Answer()
		return appendVarints(nil, uint64(a.Wall), uint64(a.Floor), a.Term), nil
	})
	n.handle(pathTerm, func(context.Context, []byte) ([]byte, error) {
		r := n.activeRaft()
		if r == nil {
			return nil, propose.ErrNoLeader
		}
		return appendVarints(nil, r.CurrentTerm(), r.LastIndex()), nil
	})
	n.handle(pathFull, n.handleSpace)
	n.handle(pathLow, n.handleSpace)
	n.handle(pathChecksum, n.checksums.handle)
	n.handle(pathRange, n.handleRange) // before pathState; see isTooOld
	n.handle(pathState, func(_ context.Context, request []byte) ([]byte, error) { return json.Marshal(n.stateFor(request)) })
	n.handle(pathPurge, n.upkeep.handlePurge)
	n.handle(pathReplays, n.replays.Handle)
	n.handle(pathAddMember, memberHandler(n.handleAddMember))
	n.handle(pathRemoveMember, memberHandler(n.handleRemoveMember))
	n.handle(pathIsMember, memberHandler(n.handleIsMember))
	n.link.HandleAny(pathDiagnose, func(ctx context.Context, _ []byte) ([]byte, error) { return json.Marshal(n.diagnoseSelf(ctx)) })
	n.link.HandleAny(pathWallClock, func(context.Context, []byte) ([]byte, error) {
		return appendVarints(nil, uint64(n.clock.Wall())), nil
	})
}

// activeRaft returns nil unless this node takes part in Raft. The term of any other node must not confirm a leader.
func (n *Node) activeRaft() *raft.Raft {
	if n.hasLeftRaft() || n.bootstrapper.Seat().Held() {
		return nil
	}
	return n.raft.Load()
}

// handle registers a handler for the calls of other nodes and for callLeader.
func (n *Node) handle(path string, h peer.Handler) {
	n.handlers[path] = h
	n.link.Handle(path, func(ctx context.Context, request []byte) ([]byte, error) {
		response, err := h(ctx, request)
		var refused *admin.MembershipError
		switch {
		case errors.Is(err, propose.ErrNoLeader):
			err = &peer.StatusError{Code: http.StatusMisdirectedRequest, Text: err.Error()}
		case errors.As(err, &refused):
			err = &peer.StatusError{Code: refused.Status, Text: refused.Detail}
		}
		return response, err
	})
}

// callLeader calls the leader, which may be this node, and repeats the call until it succeeds, is
// refused with a *admin.MembershipError, or the leader is elsewhere. Each attempt ends after the
// timeout. If callLeader repeats the call although its outcome is unknown, it returns
// repeated = true.
func (n *Node) callLeader(
	ctx context.Context, path string, request []byte, timeout time.Duration,
) (response []byte, repeated bool, err error) {
	for {
		leader, changed := n.leader.Get()
		if leader.Elsewhere {
			return nil, repeated, propose.ErrNoLeader
		}
		attempt, cancel := context.WithTimeout(ctx, timeout)
		switch {
		case leader.Name == "":
			err = propose.ErrNoLeader
		case leader.Self:
			response, err = n.handlers[path](attempt, request)
		default:
			response, err = n.link.Call(attempt, leader.Addr, path, request)
		}
		cancel()
		var status *peer.StatusError
		var refused *admin.MembershipError
		errors.As(err, &status)
		switch {
		case err == nil, errors.As(err, &refused):
			return response, repeated, err
		case status != nil && slices.Contains(refusalStatus, status.Code):
			return nil, repeated, &admin.MembershipError{Status: status.Code, Detail: status.Text}
		case status != nil && status.Code == http.StatusMisdirectedRequest: // it is no longer the leader
		case errors.Is(err, propose.ErrNoLeader), errors.Is(err, peer.ErrNotSent):
		default:
			repeated = true
		}
		timer := time.NewTimer(callPause)
		select {
		case <-timer.C:
		case <-changed:
		case <-n.ctx.Done():
			return nil, repeated, propose.ErrClosed
		case <-ctx.Done():
			return nil, repeated, fmt.Errorf("%w: %w", ctx.Err(), err)
		}
		timer.Stop()
	}
}

// refusalStatus are the statuses of a *admin.MembershipError.
var refusalStatus = []int{http.StatusBadRequest, http.StatusNotFound, http.StatusConflict, http.StatusTooEarly}

// callPause is the pause before a call to the leader is repeated, unless the leader changes.
const callPause = 25 * time.Millisecond

// reply is the response of one member to a call to several.
type reply struct {
	from           raft.Server
	body           []byte
	err            error
	sent, received time.Duration // on this node's monotonic clock
}

// callAll sends a request to several members at once. The channel receives one reply for each of
// them.
func (n *Node) callAll(ctx context.Context, members []raft.Server, path string, request []byte) <-chan reply {
	replies := make(chan reply, len(members))
	for _, m := range members {
		go func() {
			r := reply{from: m, sent: n.clock.Mono()}
			r.body, r.err = n.link.Call(ctx, string(n.bootstrapper.Seat().Locate(m).Address), path, request)
			r.received = n.clock.Mono()
			replies <- r
		}()
	}
	return replies
}

// callOthers sends a request to all other members at once. The result yields the name and the response of each, which is nil
// after an error. It can be used only once.
func (n *Node) callOthers(ctx context.Context, path string, request []byte) iter.Seq2[string, []byte] {
	others := n.otherMembers()
	replies := n.callAll(ctx, others, path, request)
	return func(yield func(string, []byte) bool) {
		for range others {
			r := <-replies
			if r.err != nil {
				r.body = nil
			}
			if !yield(peer.NodeName(r.from.ID), r.body) {
				return
			}
		}
	}
}

// forwarder implements propose.Forwarder.
type forwarder struct{ link peer.Link }

func (f forwarder) Forward(ctx context.Context, addr string, frame []byte) ([]byte, error) {
	reply, err := f.link.Call(ctx, addr, pathPropose, frame)
	var status *peer.StatusError
	if errors.Is(err, peer.ErrNotSent) || errors.As(err, &status) {
		return nil, fmt.Errorf("%w: %w", propose.ErrNotApplied, err)
	}
	return reply, err
}

func appendVarints(b []byte, numbers ...uint64) []byte {
	for _, v := range numbers {
		b = protowire.AppendVarint(b, v)
	}
	return b
}

// parseVarints returns n varints, or an error if b has fewer.
func parseVarints(b []byte, n int) ([]uint64, error) {
	numbers := make([]uint64, n)
	for i := range numbers {
		v, size := protowire.ConsumeVarint(b)
		if size < 0 {
			return nil, fmt.Errorf("decoding a message from another node: %w", protowire.ParseError(size))
		}
		numbers[i], b = v, b[size:]
	}
	return numbers, nil
}

package propose

import (
	"context"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/onced/onced/fsm/command"
)

// forward sends a batch to the leader as one frame, in the background.
func (p *Proposer) forward(batch []*proposal) {
	leader := p.leader
	p.frames.Add(1)
	deadline := batch[0].deadline
	for _, c := range batch {
		if c.deadline.After(deadline) {
			deadline = c.deadline
		}
	}
	// After the last deadline, the leader removes the commands that are still in its queue, because
	// the call ends.
	ctx, cancel := context.WithDeadline(p.leaderCtx, deadline)
	p.wg.Go(func() {
		defer cancel()
		results, batch, err := p.sendFrame(ctx, leader, batch)
		p.returned(&p.frames)
		if len(batch) > 0 {
			p.finishBatch(batch, results, err)
		}
	})
}

// sendFrame sends a batch and returns the leader's reply, together with the proposals that were
// sent. It finishes those whose deadline has passed.
func (p *Proposer) sendFrame(ctx context.Context, leader Leader, batch []*proposal) (*command.Results, []*proposal, error) {
	now, err := p.askLeaderTime(ctx, leader)
	if err != nil {
		return nil, batch, fmt.Errorf("getting the leader's time: %w: %v", ErrNotApplied, err)
	}
	frame, batch := encodeFrame(leader.Term, now, time.Now(), batch)
	if len(batch) == 0 {
		return nil, nil, nil
	}
	if ctx.Err() != nil {
		return nil, batch, fmt.Errorf("forwarding: %w: %w", ErrNotApplied, ctx.Err())
	}
	p.cfg.Counters.Frames.Add(1)
	p.cfg.Counters.FrameCommands.Add(uint64(len(batch)))
	results, err := p.callLeader(ctx, leader, frame)
	return results, batch, err
}

// askLeaderTime returns a lower bound for the leader's time. If there is no recent one, it sends an
// empty frame.
func (p *Proposer) askLeaderTime(ctx context.Context, leader Leader) (int64, error) {
	if now, ok := p.leaderTime.at(leader.Term, time.Now()); ok {
		return now, nil
	}
	empty, _ := encodeFrame(leader.Term, 0, time.Now(), nil)
	if _, err := p.callLeader(ctx, leader, empty); err != nil {
		return 0, err
	}
	now, ok := p.leaderTime.at(leader.Term, time.Now())
	if !ok {
		return 0, ErrNoLeader
	}
	return now, nil
}

// callLeader sends a frame and decodes the reply, which also contains the leader's time.
func (p *Proposer) callLeader(ctx context.Context, leader Leader, frame []byte) (*command.Results, error) {
	reply, err := p.cfg.Forwarder.Forward(ctx, leader.Addr, frame)
	if err != nil {
		return nil, fmt.Errorf("forwarding to %s: %w", leader.Name, err)
	}
	received := time.Now()
	results := new(command.Results)
	if err := proto.Unmarshal(reply, results); err != nil {
		return nil, fmt.Errorf("decoding the reply of %s: %w", leader.Name, err)
	}
	if !results.Refused && results.NowMs != 0 {
		p.leaderTime.update(leader.Term, results.NowMs, received)
	}
	return results, nil
}

// maxTimeAge is how long a follower uses the time in a reply.
const maxTimeAge = 20 * time.Second

// leaderTime is a lower bound for the leader's time; see the package comment.
type leaderTime struct {
	mu       sync.Mutex
	term     uint64
	ms       int64     // the leader's time in a reply
	received time.Time // when the reply arrived
}

// update records the leader's time from a reply. Of two recent replies, it keeps the one that took
// less time to arrive.
func (t *leaderTime) update(term uint64, ms int64, received time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	age := received.Sub(t.received)
	if term < t.term || term == t.term && age < time.Second && ms <= t.ms+age.Milliseconds() {
		return
	}
	t.term, t.ms, t.received = term, ms, received
}

// at returns a lower bound for the leader's time when this node's time is now. It returns false if
// there is none for the term, or only an old one.
func (t *leaderTime) at(term uint64, now time.Time) (int64, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	age := now.Sub(t.received)
	if term != t.term || age > maxTimeAge {
		return 0, false
	}
	return t.ms + age.Milliseconds(), true
}

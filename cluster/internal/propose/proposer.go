package propose

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/tracehook"
)

// Proposer gets commands into the log, either directly or through the leader. It is safe for
// concurrent use.
type Proposer struct {
	cfg        Config
	started    time.Time
	queue      queue
	leaderTime leaderTime

	wake    chan struct{} // wakes run after a proposal was queued, or a batch was stored or has returned
	entries atomic.Int32  // in flight
	frames  atomic.Int32  // in flight
	storing atomic.Bool   // an entry was appended since the last call of Stored

	ctx    context.Context // ends when the Proposer is closed
	cancel context.CancelFunc
	wg     sync.WaitGroup // run, entries, and frames

	// These fields belong to run.
	leader       Leader
	leaderCtx    context.Context // ends when leader changes
	cancelLeader context.CancelFunc
	ledCtx       context.Context // ends when another node is known to lead
	cancelLed    context.CancelFunc
}

// New returns a running Proposer.
func New(cfg Config) *Proposer {
	cfg = cfg.withDefaults()
	p := &Proposer{cfg: cfg, started: time.Now(), wake: make(chan struct{}, 1)}
	p.queue.reserves.limit, p.queue.holders.limit = cfg.ReserveLimit, cfg.HolderLimit
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.leaderCtx, p.cancelLeader = context.WithCancel(p.ctx)
	p.ledCtx, p.cancelLed = context.WithCancel(context.Background())
	p.wg.Go(p.run)
	return p
}

// Close stops the Proposer. Waiting calls return immediately, with ErrNotApplied or ErrUnknown.
func (p *Proposer) Close() {
	p.queue.close()
	p.cancel()
}

// Wait waits until the log and the leader have returned the results of everything that was in
// flight at Close.
func (p *Proposer) Wait() { p.wg.Wait() }

// Writing reports whether an entry of this node is in flight.
func (p *Proposer) Writing() bool { return p.entries.Load() > 0 }

// Do proposes cmd once and waits for the result. It returns early if ctx ends, another node becomes
// the leader, or the Proposer is closed. The caller must not modify cmd afterwards, but can propose
// it again.
//
// Its errors wrap ErrNotApplied, ErrUnknown, or ErrBadCommand.
func (p *Proposer) Do(ctx context.Context, cmd *command.Command) (Result, error) {
	if err := ctx.Err(); err != nil {
		return Result{}, fmt.Errorf("proposing: %w: %w", ErrNotApplied, err)
	}
	start := time.Now()
	deadline := start.Add(p.cfg.RequestTimeout)
	if d, ok := ctx.Deadline(); ok && d.Before(deadline) {
		deadline = d
	}
	c, err := newProposal(cmd, deadline)
	if err != nil {
		return Result{}, fmt.Errorf("proposing: %w", err)
	}
	proposals := []*proposal{c}
	p.enqueue(proposals)
	p.await(ctx, proposals)
	if trace := tracehook.From(ctx); trace != nil {
		trace.Proposed(p.describe(c, cmd, start))
	}
	if errors.Is(c.err, ErrUnknown) {
		p.cfg.Counters.Unknown.Add(1)
	}
	if c.err != nil {
		return Result{}, fmt.Errorf("proposing: %w", c.err)
	}
	return c.result, nil
}

// enqueue adds proposals to the queue. It finishes those for which there is no room.
func (p *Proposer) enqueue(proposals []*proposal) {
	p.queue.push(proposals, func(c *proposal, err error) {
		if c.isReserve && err == ErrOverloaded {
			p.cfg.Counters.RefusedReserves.Add(1)
		} else if err == ErrOverloaded {
			p.cfg.Counters.RefusedHolders.Add(1)
		}
		c.finish(Result{}, err)
	})
	p.wakeUp()
}

// await returns when all proposals of a group are finished. If ctx ends or the Proposer is closed,
// those in the queue finish with ErrNotApplied, and those in flight with ErrUnknown.
func (p *Proposer) await(ctx context.Context, proposals []*proposal) {
	ifQueued, ifInFlight := ErrClosed, errClosedInFlight
	select {
	case <-proposals[0].group.done:
		return
	case <-ctx.Done():
		ifQueued = fmt.Errorf("%w: %w", ErrNotApplied, ctx.Err())
		ifInFlight = fmt.Errorf("%w: %w", ErrUnknown, ctx.Err())
	case <-p.ctx.Done():
	}
	for _, c := range proposals {
		if p.queue.remove(c) {
			c.finish(Result{}, ifQueued)
		} else {
			c.finish(Result{}, ifInFlight)
		}
	}
}

func (p *Proposer) wakeUp() {
	select {
	case p.wake <- struct{}{}:
	default: // run will wake up anyway
	}
}

// run creates and sends all batches.
func (p *Proposer) run() {
	for p.ctx.Err() == nil {
		leader, changed := p.cfg.Leader.Get()
		p.setLeader(leader)
		p.sendBatches()
		select {
		case <-p.wake:
		case <-changed:
		case <-p.ctx.Done():
		}
	}
}

// setLeader cancels the frames to the previous leader, because it may be dead, and the new one can
// decide immediately. For the same reason, it stops waiting for this node's own log, whose disk may have
// stalled. It also refuses the queued commands from frames of other terms.
func (p *Proposer) setLeader(leader Leader) {
	if leader == p.leader {
		return
	}
	p.leader = leader
	p.cancelLeader()
	p.leaderCtx, p.cancelLeader = context.WithCancel(p.ctx)
	if leader.Name != "" && !leader.Self {
		p.cancelLed()
		p.ledCtx, p.cancelLed = context.WithCancel(context.Background())
	}
	finishAll(p.queue.takeFunc(func(c *proposal) bool {
		return c.frameTerm != 0 && !(leader.Self && leader.Term == c.frameTerm)
	}), ErrNoLeader)
}

// sendBatches sends as many batches as may leave now.
func (p *Proposer) sendBatches() {
	sent, limit, send := &p.entries, int32(p.cfg.MaxEntries), p.appendEntry
	switch {
	case p.leader.Name == "":
		finishAll(p.queue.takeFunc(func(*proposal) bool { return true }), ErrNoLeader)
		return
	case !p.leader.Self:
		sent, limit, send = &p.frames, int32(p.cfg.MaxFrames), p.forward
	}
	for sent.Load() < limit && p.canSend(sent) {
		batch := p.queue.take(p.cfg.MaxBatch, p.cfg.MaxBatchBytes)
		if batch == nil {
			return
		}
		p.markSent(batch)
		send(batch)
	}
}

// maxPartialBatches is the number of batches in flight below which a partial batch can be sent.
// With one, every command would wait for each step of the batch before it. With more than two, the
// batches would be smaller and compete for the same disk.
const maxPartialBatches = 2

// canSend reports whether the next batch can be sent now. A full batch always can, and a partial one
// can be the first or the second in flight.
//
// A frame can always be the second, because it must not wait for one whose connection is stuck. An
// entry can be the second once the first is stored. Until then, it would only wait for the disk, and
// the commands that arrive in the meantime would need another sync.
func (p *Proposer) canSend(sent *atomic.Int32) bool {
	commands, bytes := p.queue.size()
	batches := sent.Load()
	switch {
	case commands == 0:
		return false
	case commands >= p.cfg.MaxBatch || bytes >= p.cfg.MaxBatchBytes:
		return true
	case batches >= maxPartialBatches:
		return false
	}
	return batches == 0 || sent == &p.frames || !p.storing.Load()
}

// Stored tells the Proposer that the log has finished a write to its disk. Without these calls, a
// partial batch waits for the result of the entry before it.
func (p *Proposer) Stored() {
	if p.storing.Swap(false) {
		p.wakeUp()
	}
}

// appendEntry appends a batch to this node's log as one entry.
func (p *Proposer) appendEntry(batch []*proposal) {
	now, leading := p.cfg.Clock.Now()
	if !leading {
		finishAll(batch, ErrNoLeader)
		return
	}
	entry, batch := encodeEntry(p.cfg.Version(), p.leader.Term, now, p.cfg.Clock.Lag(), time.Now(), batch)
	if len(batch) == 0 {
		return
	}
	p.entries.Add(1)
	p.storing.Store(true)
	p.cfg.Counters.Entries.Add(1)
	p.cfg.Counters.EntryCommands.Add(uint64(len(batch)))
	p.cfg.Counters.EntryBytes.Add(uint64(len(entry)))
	future := p.cfg.Log.Append(entry)
	stop := context.AfterFunc(p.ledCtx, func() { finishAll(batch, errSuperseded) })
	p.wg.Go(func() {
		results, err := future.Wait()
		stop()
		p.returned(&p.entries)
		p.finishBatch(batch, results, err)
	})
}

// returned records that a batch is no longer in flight. Its callers will soon have their results.
func (p *Proposer) returned(sent *atomic.Int32) {
	sent.Add(-1)
	p.wakeUp()
}

// finishBatch finishes the proposals of an entry or a frame.
func (p *Proposer) finishBatch(batch []*proposal, results *command.Results, err error) {
	if err == nil && results.Refused {
		err = ErrNoLeader
	}
	if err == nil && len(results.Results) != len(batch) {
		err = fmt.Errorf("%w: got %d results for %d commands", ErrUnknown, len(results.Results), len(batch))
		p.cfg.Logger.Error("a batch has the wrong number of results", "error", err)
	}
	if err != nil {
		finishAll(batch, classify(err))
		return
	}
	for i, c := range batch {
		r := results.Results[i]
		if err := resultError(r); err != nil {
			c.finish(Result{}, err)
		} else {
			c.finish(Result{Result: r, Index: results.Index, batch: results}, nil)
		}
	}
}

package propose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/onced/onced/cluster/watch"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
)

// Doer proposes a command once. [Proposer] implements it.
type Doer interface {
	Do(ctx context.Context, cmd *command.Command) (Result, error)
}

// RetrierConfig contains the settings and dependencies of a Retrier.
type RetrierConfig struct {
	Doer   Doer
	Leader *watch.Value[Leader]

	CancelTimeout time.Duration // for each attempt to cancel an owner; defaults to 10 s
	MaxCancels    int           // the number of pending cancels above which reserves are refused; defaults to 10,000
	Counters      *Counters
	Logger        *slog.Logger
}

const (
	minBackoff       = 10 * time.Millisecond
	maxBackoff       = 200 * time.Millisecond
	maxCancelBackoff = time.Second
)

// Retrier repeats commands until their result is known. It is safe for concurrent use.
type Retrier struct {
	cfg    RetrierConfig
	ctx    context.Context // ends when the Retrier is closed
	cancel context.CancelFunc

	mu        sync.Mutex
	pending   int           // the number of cancels in progress
	abandoned int           // the number of cancels that ended without a result
	closed    bool          // no more cancels can start
	idle      chan struct{} // closed when pending becomes 0
	wg        sync.WaitGroup
}

// NewRetrier returns a Retrier. Close it before its Doer.
func NewRetrier(cfg RetrierConfig) *Retrier {
	cfg.CancelTimeout = cmp.Or(cfg.CancelTimeout, 10*time.Second)
	cfg.MaxCancels = cmp.Or(cfg.MaxCancels, 10_000)
	cfg.Counters = cmp.Or(cfg.Counters, &Counters{})
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	r := &Retrier{cfg: cfg, idle: make(chan struct{})}
	close(r.idle)
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// OwnerSource says where the owner of a reserve comes from.
type OwnerSource bool

const (
	// CallerOwner means that the caller has supplied the owner. It is also used for all other
	// commands.
	CallerOwner OwnerSource = false
	// GeneratedOwner means that this node has generated the owner for one call to Submit.
	GeneratedOwner OwnerSource = true
)

// Submit proposes cmd until it has a result or ctx ends. It gives up earlier if the leader is
// elsewhere, and if the queue is full and cmd reserves new work. The caller must not modify cmd
// afterwards. The error is a *GaveUpError or ErrBadCommand.
//
// If a reserve with a generated owner is not granted, that owner never keeps a reservation. If a
// reserve with the caller's owner returns a refusal, there is nothing to cancel.
func (r *Retrier) Submit(ctx context.Context, cmd *command.Command, source OwnerSource) (Result, error) {
	if source == GeneratedOwner && !r.canCancel() {
		return Result{}, r.gaveUp(false, errCancelsPending, nil)
	}
	result, unknown, err := r.repeat(ctx, cmd)
	outcome := fsm.Outcome(result.Result.GetOutcome())
	granted := outcome == fsm.OutcomeReserved || outcome == fsm.OutcomeRepeated
	if unknown && source == GeneratedOwner && !granted {
		r.startCancel(cmd.GetReserve())
	}
	asked := outcome == fsm.OutcomeAsk || outcome == fsm.OutcomeAskOrder
	if unknown && source == CallerOwner && err == nil && cmd.GetReserve() != nil && !granted && outcome != fsm.OutcomeReplayed && !asked {
		return Result{}, r.gaveUp(true, errLaterRefusal, nil)
	}
	return result, err
}

// repeat proposes cmd until it has a result. It also returns whether the outcome of one of the
// calls is unknown.
func (r *Retrier) repeat(ctx context.Context, cmd *command.Command) (result Result, unknown bool, err error) {
	var last Leader
	backoff := minBackoff
	for {
		leader, changed := r.cfg.Leader.Get()
		if leader != last {
			last, backoff = leader, minBackoff // a new leader is ready soon
		}
		result, err = r.cfg.Doer.Do(ctx, cmd)
		unknown = unknown || errors.Is(err, ErrUnknown)
		// A reserve that may have been applied is not new work. Giving up would leave its key blocked.
		isNewKey := cmd.GetReserve() != nil && mayBeginWork(cmd) && !unknown
		switch {
		case err == nil:
			return result, unknown, nil
		case !errors.Is(err, ErrUnknown) && !errors.Is(err, ErrNotApplied):
			return Result{}, unknown, err
		case errors.Is(err, ErrOverloaded) && isNewKey, errors.Is(err, ErrClosed), leader.Elsewhere:
			return Result{}, unknown, r.gaveUp(unknown, err, nil)
		}
		if !pause(ctx, backoff, changed) {
			return Result{}, unknown, r.gaveUp(unknown, err, ctx.Err())
		}
		backoff = min(2*backoff, maxBackoff)
	}
}

func (r *Retrier) gaveUp(unknown bool, last, cause error) error {
	r.cfg.Counters.GaveUp.Add(1)
	return &GaveUpError{Unknown: unknown, Last: last, Cause: cause}
}

// pause waits for half of d up to d, or until changed is closed. It returns false if ctx ends.
func pause(ctx context.Context, d time.Duration, changed <-chan struct{}) bool {
	timer := time.NewTimer(d/2 + rand.N(d/2+1))
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-changed:
	case <-timer.C:
	}
	return ctx.Err() == nil
}

// canCancel reports whether a reserve with a generated owner may start. Once it has started, its
// cancel is never refused.
func (r *Retrier) canCancel() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.pending < r.cfg.MaxCancels
}

// startCancel cancels the owner of a reserve in the background.
func (r *Retrier) startCancel(reserve *command.Reserve) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		r.cfg.Logger.Warn("an owner was not canceled, because this node is shutting down",
			"tenant", reserve.GetId().GetTenant(), "owner", reserve.GetOwner())
		return
	}
	if r.pending++; r.pending == 1 {
		r.idle = make(chan struct{})
	}
	r.cfg.Counters.CancelsPending.Add(1)
	r.wg.Go(func() {
		canceled := r.cancelOwner(reserve)
		r.mu.Lock()
		defer r.mu.Unlock()
		if canceled {
			r.cfg.Counters.Cancels.Add(1)
		} else {
			r.abandoned++
		}
		r.cfg.Counters.CancelsPending.Add(-1)
		if r.pending--; r.pending == 0 {
			close(r.idle)
		}
	})
}

// cancelOwner cancels the owner of a reserve. It returns false if the Retrier is closed first.
func (r *Retrier) cancelOwner(reserve *command.Reserve) bool {
	cmd := &command.Command{Kind: &command.Command_Cancel{Cancel: &command.Cancel{
		Id: reserve.GetId(), Owner: reserve.GetOwner(), RememberMs: fsm.CancelMemoryMs,
	}}}
	backoff := minBackoff
	for {
		_, changed := r.cfg.Leader.Get()
		ctx, cancel := context.WithTimeout(r.ctx, r.cfg.CancelTimeout)
		_, err := r.cfg.Doer.Do(ctx, cmd)
		cancel()
		switch {
		case err == nil:
			return true
		case errors.Is(err, ErrBadCommand):
			r.cfg.Logger.Error("canceling an owner", "error", err)
			return false
		case !pause(r.ctx, backoff, changed):
			return false
		}
		backoff = min(2*backoff, maxCancelBackoff)
	}
}

// Drain waits until no cancel is pending, or until ctx ends.
func (r *Retrier) Drain(ctx context.Context) error {
	for {
		r.mu.Lock()
		pending, idle := r.pending, r.idle
		r.mu.Unlock()
		if pending == 0 {
			return nil
		}
		select {
		case <-idle:
		case <-ctx.Done():
			return fmt.Errorf("waiting for %d cancels: %w", pending, ctx.Err())
		}
	}
}

// Close stops the cancels in the background and logs how many are left. The reservations of their
// owners end with their leases.
func (r *Retrier) Close() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.cancel()
	r.wg.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.abandoned > 0 {
		r.cfg.Logger.Warn("some owners were not canceled, because this node is shutting down", "count", r.abandoned)
		r.abandoned = 0
	}
}

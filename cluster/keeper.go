package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
)

// retryAfter is the Retry-After of a call that failed because of the cluster. An election takes
// about that long.
const retryAfter = time.Second

// unavailable returns the problem for a call that has no result.
func unavailable(err error) error {
	p := onced.Problemf(onced.CodeUnavailable, "the cluster could not decide in time: %v", err)
	p.RetryAfter = retryAfter
	return p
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

// submit returns the result of a command. The error is the problem unavailable.
func (n *Node) submit(ctx context.Context, c *command.Command, source propose.OwnerSource) (fsm.Result, error) {
	result, _, err := n.trySubmit(ctx, c, source)
	return result, err
}

// trySubmit is like submit. If it returns an error, it also reports whether the command may have been applied, or may
// still be.
func (n *Node) trySubmit(ctx context.Context, c *command.Command, source propose.OwnerSource) (_ fsm.Result, unknown bool, _ error) {
	// Most callers have a deadline already. The proposer itself ends the call when this node stops.
	if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > n.cfg.RequestTimeout {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, n.cfg.RequestTimeout)
		defer cancel()
	}
	result, err := n.retrier.Submit(ctx, c, source)
	var gaveUp *propose.GaveUpError
	unknown = errors.As(err, &gaveUp) && gaveUp.Unknown
	switch {
	case err == nil:
		decoded, err := fsm.DecodeResult(result.Result)
		if err != nil {
			return fsm.Result{}, true, unavailable(err)
		}
		return decoded, false, nil
	case n.Err() != nil:
		err = errors.New("this node has stopped")
	case gaveUp != nil && errors.Is(err, propose.ErrNoLeader):
		err = errors.New("no leader is known; a majority of the nodes may be down or unreachable")
	case unknown:
		err = errors.New("the connection to the leader was lost during the call")
	}
	return fsm.Result{}, unknown, unavailable(err)
}

// submitForRecord returns the record after a command.
func (n *Node) submitForRecord(ctx context.Context, id onced.ID, c *command.Command) (onced.Record, error) {
	result, err := n.submit(ctx, c, propose.CallerOwner)
	if err != nil {
		return onced.Record{}, err
	}
	return fsm.RecordResult(id, result)
}

// Reserve implements onced.Keeper.
func (n *Node) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	r = r.WithDefaults()
	if err := r.Validate(); err != nil {
		return onced.ReserveResult{}, err
	}
	var result onced.ReserveResult
	watched := []onced.ID{r.ID}
	if r.Wait > 0 {
		watched = append(watched, fsm.GuardIDs(r.Tenant, r.Subject)...)
	}
	err := n.repeatWhileRunning(ctx, watched, r.Wait, func() (running *onced.Record, err error) {
		result, err = n.reserveOnce(ctx, r)
		return n.awaited(err), err
	})
	if result.Replayed {
		n.replays.add(r.ID, onced.Instant(n.clock.Wall()))
	}
	return result, err
}

// awaited returns the record that a reserve with this result can wait for, or nil. The refusal of a guard does not name the
// other record, so the reserve is repeated regularly in case its lease ends.
func (n *Node) awaited(err error) *onced.Record {
	switch code := onced.CodeOf(err); {
	case code == onced.CodeRequestInProgress:
		return cmp.Or(onced.AsProblem(err).Record, &onced.Record{})
	case code.IsGuard() && onced.AsProblem(err).Advice() == onced.RetrySameKey:
		return &onced.Record{LeaseExpiresAt: onced.Instant(n.table.Meta().Clock).Add(retryAfter)}
	}
	return nil
}

// reserveOnce replays the response from this node's table, or proposes the reserve.
func (n *Node) reserveOnce(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	if result, ok, err := n.replay(r); ok && !n.isReturning(ctx) || err != nil {
		return result, err
	}
	if r.Subject != nil {
		if err := n.awaitGuardLevel(ctx); err != nil {
			return onced.ReserveResult{}, err
		}
	}
	if r.Lookup != nil || r.Steps || r.Step != nil {
		if err := n.awaitLookupLevel(ctx); err != nil {
			return onced.ReserveResult{}, err
		}
	}
	source := propose.CallerOwner
	if r.Owner == "" {
		r.Owner, source = rand.Text()+r.OwnerSuffix, propose.GeneratedOwner
	}
	result, err := n.submit(ctx, fsm.ReserveCommand(r), source)
	if err != nil {
		return onced.ReserveResult{}, err
	}
	if result.Outcome == fsm.OutcomeOldGateway {
		n.logOldGateway(r.Route, result.Now)
	}
	return fsm.ReserveResult(r.ID, result)
}

// returnGrace is how long after its start a node looks for a leader before it replays without one.
const returnGrace = 5 * time.Second

// isReturning reports whether this node had not caught up since its start, but can ask a leader instead of its own table. While
// it was down, an operator may have erased the response. isReturning waits for a leader until returnGrace is over.
func (n *Node) isReturning(ctx context.Context) bool {
	if n.caughtUp.Load() {
		return false
	}
	ctx, cancel := context.WithDeadline(ctx, n.startedAt.Time().Add(min(returnGrace, n.cfg.RequestTimeout/2)))
	defer cancel()
	for {
		leader, changed := n.leader.Get()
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

// replay returns the response of a completed record in this node's table, until the table's clock
// or this node's clock says that its retention is over (spec §3.4). The first retry of an imported record
// uses the log, because it sets the fingerprint. So does a step, which only the current attempt of its operation may get.
func (n *Node) replay(r onced.ReserveRequest) (result onced.ReserveResult, ok bool, err error) {
	if r.Step != nil {
		return onced.ReserveResult{}, false, nil
	}
	row, err := n.table.Row(r.ID)
	if err != nil {
		n.fail(err)
		return onced.ReserveResult{}, false, unavailable(err)
	}
	now := n.table.Meta().Clock
	if row == nil || row.AnyFingerprint || row.Fingerprint != r.Fingerprint || row.Extra != nil && row.Extra.Subject.Contradicts(r.Subject) ||
		row.StateAt(max(now, n.clock.Wall())) != onced.StateCompleted {
		return onced.ReserveResult{}, false, nil
	}
	result, err = fsm.ReserveResult(r.ID, fsm.Result{Outcome: fsm.OutcomeReplayed, Row: row, Now: now})
	return result, err == nil, err
}

// repeatWhileRunning calls f until the operation of a record has ended or wait is over. f returns
// the record while its operation is running, and nil otherwise. It is called again when one of the watched
// rows changes. repeatWhileRunning returns the last error of f.
func (n *Node) repeatWhileRunning(ctx context.Context, watched []onced.ID, wait time.Duration, f func() (running *onced.Record, err error)) error {
	deadline := time.Now().Add(wait)
	for {
		var changed changes
		stop := func() {}
		if wait > 0 {
			var err error
			if changed, stop, err = n.watchAll(watched); err != nil { // before f, so that no change is missed
				return unavailable(err)
			}
		}
		running, err := f()
		left := time.Until(deadline)
		if running == nil || left <= 0 {
			stop()
			return err
		}
		// The end of a lease is not a write, so the record has to be read again.
		lease := running.LeaseExpiresAt.Sub(onced.Instant(n.table.Meta().Clock)) + leaseTolerance
		if lease > 0 {
			left = min(left, lease)
		}
		timer := time.NewTimer(left)
		select {
		case <-changed[0]:
		case <-changed[1]:
		case <-changed[2]:
		case <-timer.C:
		case <-ctx.Done():
		case <-n.ctx.Done():
		}
		timer.Stop()
		stop()
		if ctx.Err() != nil || n.ctx.Err() != nil {
			return err
		}
	}
}

// changes has a channel for a record, and one for each of its guards. The others are nil.
type changes [3]<-chan struct{}

// watchAll is like Watchers.Watch for several rows.
func (n *Node) watchAll(ids []onced.ID) (changed changes, stop func(), err error) {
	var stops []func()
	stop = func() {
		for _, stop := range stops {
			stop()
		}
	}
	for i, id := range ids {
		woken, stopOne, err := n.watchers.Watch(id)
		if err != nil {
			stop()
			return changes{}, nil, err
		}
		changed[i], stops = woken, append(stops, stopOne)
	}
	return changed, stop, nil
}

// leaseTolerance is the time within which the leader writes the end of a lease to the log.
const leaseTolerance = 2 * leaseSlot * time.Millisecond

// Complete implements onced.Keeper.
func (n *Node) Complete(ctx context.Context, r onced.CompleteRequest) (onced.Record, error) {
	if err := r.Validate(); err != nil {
		return onced.Record{}, err
	}
	return n.submitForRecord(ctx, r.ID, fsm.CompleteCommand(r))
}

// Renew implements onced.Keeper.
func (n *Node) Renew(ctx context.Context, r onced.RenewRequest) (onced.Record, error) {
	if err := r.Validate(); err != nil {
		return onced.Record{}, err
	}
	return n.submitForRecord(ctx, r.ID, fsm.RenewCommand(r))
}

// Release implements onced.Keeper.
func (n *Node) Release(ctx context.Context, r onced.ReleaseRequest) error {
	if err := r.Validate(); err != nil {
		return err
	}
	result, err := n.submit(ctx, fsm.ReleaseCommand(r), propose.CallerOwner)
	if err != nil {
		return err
	}
	_, err = fsm.RecordResult(r.ID, result)
	return err
}

// Get implements onced.Keeper.
func (n *Node) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	var record onced.Record
	err := n.repeatWhileRunning(ctx, []onced.ID{r.ID}, r.Wait, func() (running *onced.Record, err error) {
		record, err = n.getOnce(ctx, r)
		if err == nil && record.State == onced.StateInProgress {
			running = &record
		}
		return running, err
	})
	return record, err
}

func (n *Node) getOnce(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	if !r.Stale {
		ctx, cancel := n.withRequestTimeout(ctx)
		defer cancel()
		if _, err := n.waitForLeaderIndex(ctx); err != nil {
			return onced.Record{}, unavailable(fmt.Errorf("reading: %w", err))
		}
	}
	row, err := n.table.Row(r.ID)
	if err != nil {
		n.fail(err)
		return onced.Record{}, unavailable(err)
	}
	meta := n.table.Meta()
	record, err := fsm.RecordWithResponse(r.ID, meta.InGap(row), meta.Clock)
	switch {
	case err != nil:
		n.fail(err)
		return onced.Record{}, unavailable(err)
	case record.State == onced.StateAbsent:
		return onced.Record{}, onced.Problemf(onced.CodeKeyNotFound, "there is no record of this key")
	}
	return record, nil
}

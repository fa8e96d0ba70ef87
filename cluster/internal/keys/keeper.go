package keys

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/intake"
)

var _ onced.Keeper = (*Calls)(nil)

// Reserve implements onced.Keeper.
func (k *Calls) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	r = r.WithDefaults()
	if err := r.Validate(); err != nil {
		return onced.ReserveResult{}, err
	}
	if admin.IsMemoID(r.ID) { // An export could not tell its record from remembered keys.
		return onced.ReserveResult{}, onced.Problemf(onced.CodeInvalidRequest, "the scope %s is reserved for onced", r.Scope)
	}
	var result onced.ReserveResult
	watched := []onced.ID{r.ID}
	if r.Wait > 0 {
		watched = append(watched, fsm.GuardIDs(r.Tenant, r.Subject)...)
	}
	// An answer ends its own question. That must not wake it, because the service needs a pause before the next one.
	if r.Wait > 0 && r.Pays != nil && r.Step == nil && r.Pays.Answer.Token == 0 {
		watched = append(watched, fsm.OrderID(r.Tenant, r.Subject))
	}
	end := onced.Instant(k.wall()).Add(r.Wait)
	err := k.repeatWhileRunning(ctx, watched, r.Wait, func() (running *onced.Record, err error) {
		result, err = k.reserveOnce(ctx, r)
		return cmp.Or(k.awaited(r, err), k.awaitedLookup(r, err, end)), err
	})
	if result.Replayed {
		k.replays.add(r.ID, onced.Instant(k.wall()))
	} else if err == nil {
		k.noteGranted(r)
	}
	return result, err
}

// awaited returns the record that a reserve with this result can wait for, or nil. The refusal of a guard does not name the
// other record, so the reserve is repeated regularly in case its lease ends. So is that of an operation that was passed on.
func (k *Calls) awaited(r onced.ReserveRequest, err error) *onced.Record {
	switch code := onced.CodeOf(err); {
	case code == onced.CodeRequestInProgress && (r.Pays == nil || onced.AsProblem(err).Record != nil):
		return cmp.Or(onced.AsProblem(err).Record, &onced.Record{})
	case code == onced.CodePending && onced.AsProblem(err).Record.State == onced.StateInProgress:
		return onced.AsProblem(err).Record
	case (code == onced.CodePending || code.IsGuard() || awaitsOrder(r, code)) && onced.AsProblem(err).Advice() == onced.RetrySameKey:
		return &onced.Record{LeaseExpiresAt: onced.Instant(k.table.Meta().Clock).Add(retryAfter)}
	}
	return nil
}

// reserveOnce replays the response from this node's table, or proposes the reserve.
func (k *Calls) reserveOnce(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	row, err := k.table.Row(r.ID)
	if err != nil {
		k.node.Fail(err)
		return onced.ReserveResult{}, Unavailable(err)
	}
	if result, ok, err := k.replay(r, row); ok && !k.node.IsReturning(ctx) || err != nil {
		return result, err
	}
	source := propose.CallerOwner
	if r.Owner == "" {
		r.Owner, source = rand.Text()+r.OwnerSuffix, propose.GeneratedOwner
	}
	isNew := intake.Begins(r) && row.StateAt(k.table.Meta().Clock) == onced.StateAbsent
	result, _, err := k.admit(ctx, func() *command.Command { return fsm.ReserveCommand(r) }, source, isNew)
	if err != nil {
		return onced.ReserveResult{}, err
	}
	switch result.Outcome {
	case fsm.OutcomeOldGateway:
		k.logOldGateway(r.Route, result.Now)
	case fsm.OutcomeOrderDisagrees:
		k.logDisagreement(r, result.Row.Extra.Members[0])
	}
	return fsm.ReserveResult(r.ID, result)
}

// replay returns the response of a completed record in this node's table, until the table's clock
// or this node's clock says that its retention is over (spec §3.4). The first retry of an imported record
// uses the log, because it sets the fingerprint. So does a step, which only the current attempt of its operation may get.
func (k *Calls) replay(r onced.ReserveRequest, row *fsm.Row) (result onced.ReserveResult, ok bool, err error) {
	now := k.table.Meta().Clock
	if r.Step != nil || row == nil || row.AnyFingerprint || row.Fingerprint != r.Fingerprint ||
		row.Extra != nil && (row.Extra.Subject.Contradicts(r.Subject) || row.Extra.Standing.OrderPaid) ||
		row.StateAt(max(now, k.wall())) != onced.StateCompleted {
		return onced.ReserveResult{}, false, nil
	}
	result, err = fsm.ReserveResult(r.ID, fsm.Result{Outcome: fsm.OutcomeReplayed, Row: row, Now: now})
	return result, err == nil, err
}

// repeatWhileRunning calls f until the operation of a record has ended or wait is over. f returns
// the record while its operation is running, and nil otherwise. It is called again when one of the watched
// rows changes. repeatWhileRunning returns the last error of f.
func (k *Calls) repeatWhileRunning(ctx context.Context, watched []onced.ID, wait time.Duration, f func() (running *onced.Record, err error)) error {
	deadline := time.Now().Add(wait)
	for {
		var changed changes
		stop := func() {}
		if wait > 0 {
			var err error
			if changed, stop, err = k.watchAll(watched); err != nil { // before f, so that no change is missed
				return Unavailable(err)
			}
		}
		running, err := f()
		left := time.Until(deadline)
		if running == nil || left <= 0 {
			stop()
			return err
		}
		// The end of a lease is not a write, so the record has to be read again.
		lease := running.LeaseExpiresAt.Sub(onced.Instant(k.table.Meta().Clock)) + k.leaseTolerance
		if lease > 0 {
			left = min(left, lease)
		}
		timer := time.NewTimer(left)
		select {
		case <-changed[0]:
		case <-changed[1]:
		case <-changed[2]:
		case <-changed[3]:
		case <-changed[4]:
		case <-timer.C:
		case <-ctx.Done():
		case <-k.ctx.Done():
		}
		timer.Stop()
		stop()
		if ctx.Err() != nil || k.ctx.Err() != nil {
			return err
		}
	}
}

// changes has a channel for a record, one for each of its guards, and one for the question about its order. The others are nil.
type changes [5]<-chan struct{}

// watchAll is like Watchers.Watch for several rows.
func (k *Calls) watchAll(ids []onced.ID) (changed changes, stop func(), err error) {
	var stops []func()
	stop = func() {
		for _, stop := range stops {
			stop()
		}
	}
	for i, id := range ids {
		woken, stopOne, err := k.watchers.Watch(id)
		if err != nil {
			stop()
			return changes{}, nil, err
		}
		changed[i], stops = woken, append(stops, stopOne)
	}
	return changed, stop, nil
}

// Complete implements onced.Keeper.
func (k *Calls) Complete(ctx context.Context, r onced.CompleteRequest) (onced.Record, error) {
	if err := r.Validate(); err != nil {
		return onced.Record{}, err
	}
	record, err := k.submitForRecord(ctx, r.ID, fsm.CompleteCommand(r))
	k.logOverruledDecline(&record, r.Response)
	return record, err
}

// Renew implements onced.Keeper.
func (k *Calls) Renew(ctx context.Context, r onced.RenewRequest) (onced.Record, error) {
	if err := r.Validate(); err != nil {
		return onced.Record{}, err
	}
	return k.submitForRecord(ctx, r.ID, fsm.RenewCommand(r))
}

// Release implements onced.Keeper.
func (k *Calls) Release(ctx context.Context, r onced.ReleaseRequest) error {
	if err := r.Validate(); err != nil {
		return err
	}
	result, err := k.submit(ctx, fsm.ReleaseCommand(r), propose.CallerOwner)
	if err != nil {
		return err
	}
	_, err = fsm.RecordResult(r.ID, result)
	return err
}

// Get implements onced.Keeper.
func (k *Calls) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	var record onced.Record
	err := k.repeatWhileRunning(ctx, []onced.ID{r.ID}, r.Wait, func() (running *onced.Record, err error) {
		record, err = k.getOnce(ctx, r)
		if err == nil && record.State == onced.StateInProgress {
			running = &record
		}
		return running, err
	})
	return record, err
}

func (k *Calls) getOnce(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	if !r.Stale {
		ctx, cancel := k.node.WithRequestTimeout(ctx)
		defer cancel()
		if _, err := k.node.WaitForLeaderIndex(ctx); err != nil {
			return onced.Record{}, Unavailable(fmt.Errorf("reading: %w", err))
		}
	}
	row, err := k.table.Row(r.ID)
	meta := k.table.Meta()
	if err == nil {
		row, err = meta.Shown(r.ID, row, k.table.Row)
	}
	if err != nil {
		k.node.Fail(err)
		return onced.Record{}, Unavailable(err)
	}
	record, err := fsm.RecordWithResponse(r.ID, row, meta.Clock)
	switch {
	case err != nil:
		k.node.Fail(err)
		return onced.Record{}, Unavailable(err)
	case record.State == onced.StateAbsent:
		return onced.Record{}, onced.Problemf(onced.CodeKeyNotFound, "there is no record of this key")
	}
	return record, nil
}

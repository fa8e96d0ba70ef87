package lookup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// Result is the result of a lookup. gateway.ProbeResult describes its values.
type Result string

// The results of a lookup.
const (
	Found     Result = "found"
	NotFound  Result = "not_found"
	TooEarly  Result = "too_early"
	Failed    Result = "failed"
	Ambiguous Result = "ambiguous"
)

// Settler settles unknown outcomes in the cluster. Its fields are those of gateway.Deps.
type Settler struct {
	Keeper, Internal onced.Keeper
	RequestTimeout   time.Duration
	Console          string
}

// Options are the options of Settle.
type Options struct {
	Wait   time.Duration // for the lock
	Reread bool          // read the record again with the lock, and send no lookup if its attempt is no longer unknown
}

// Finding is what a lookup says about an unknown attempt.
type Finding struct {
	Result Result
	Ending protect.Ending // to be recorded; valid only with Found and NotFound
	Now    onced.Instant  // the cluster's time before the lookup
}

// errSettled means that an attempt is no longer unknown.
var errSettled = errors.New("the attempt is already settled")

// Settle takes the lock of an operation, looks up the unknown attempt of rec, and calls apply, which records the finding
// while the lock is still held. If Settle returns an error, it has neither sent a lookup nor called apply.
func (s Settler) Settle(ctx context.Context, q *Query, rec onced.Record, opts Options, apply func(Finding)) error {
	lock, err := s.lockLookup(ctx, q, opts.Wait)
	if err != nil {
		return err
	}
	defer s.unlockLookup(ctx, q, lock)
	if opts.Reread {
		current, err := s.Internal.Get(ctx, onced.GetRequest{ID: q.ID})
		switch {
		case onced.CodeOf(err) == onced.CodeKeyNotFound:
			return errSettled
		case err != nil:
			return err
		case current.State != onced.StateUnknown || current.Token != rec.Token:
			return errSettled
		}
		rec = current
	}
	response, result := s.findOutcome(ctx, q, rec, lock.now)
	f := Finding{Result: result, Now: lock.now}
	switch result {
	case Found:
		f.Ending = FoundEnding(q.Match.Policy, response)
	case NotFound:
		f.Ending = protect.Ending{Outcome: protect.NotExecuted}
	}
	apply(f)
	return nil
}

// record completes or releases rec for a caller that has no reservation. It reports whether the attempt is no longer
// unknown.
func (s Settler) record(ctx context.Context, rec onced.Record, f Finding) bool {
	if f.Result != Found && f.Result != NotFound {
		return false
	}
	err := protect.Settle(ctx, s.Keeper, rec.ID, rec.Token, f.Ending)
	return err == nil || protect.Lost(onced.CodeOf(err))
}

// findOutcome sends the lookup for an unknown operation. It returns the operation's response with Found.
//
// now is the cluster's time before the lookup, because "not found" means nothing while the attempt may be running.
func (s Settler) findOutcome(ctx context.Context, q *Query, rec onced.Record, now onced.Instant) (*onced.Response, Result) {
	response, err := q.Send(ctx, rec)
	log, link := protect.WithRecord(q.Log, q.ID, rec), protect.ConsoleLink(s.Console, q.ID)
	switch {
	case err != nil:
		log.Warn("gateway: the lookup did not settle the outcome", "reason", err, link)
		return nil, Failed
	case response != nil && !protect.OwnsFound(rec, q.Settings.SharesLookup(q.Match.Policy)):
		s.leaveToOperator(ctx, q, rec)
		return nil, Ambiguous
	case response != nil && rec.UnknownReason == stored.UnconfirmedRejection && s.MayFindOther(ctx, q):
		return nil, Ambiguous
	case response != nil:
		log.Info("gateway: the lookup found that the operation happened", "status", response.Status)
		return response, Found
	case rec.Imported:
		log.Warn("gateway: the lookup did not settle the outcome", "reason", "the service may not find operations from before the import", link)
		return nil, Failed
	case now < q.Match.Policy.AttemptWindow(rec).Ends(rec):
		return nil, TooEarly
	}
	log.Info("gateway: the lookup found that the operation never happened, so its key can be used again")
	return nil, NotFound
}

// FoundEnding returns the ending of an operation whose response a lookup has found.
func FoundEnding(p *routes.Policy, response *onced.Response) protect.Ending {
	return protect.Ending{Outcome: protect.Executed, Response: response, Retention: p.RetentionFor(response.Status), ByLookup: true}
}

// AwaitsOperator reports whether a lookup for an unknown record would only be ambiguous again.
func (q *Query) AwaitsOperator(rec onced.Record) bool {
	return rec.UnknownReason == stored.AmbiguousAtGateway && !protect.OwnsFound(rec, q.Settings.SharesLookup(q.Match.Policy))
}

// MayFindOther reports whether the lookup may have found the operation of another account that has the same key, and logs that.
// It matters after a rejection, because most rejected requests have had no effect of their own.
func (s Settler) MayFindOther(ctx context.Context, q *Query) bool {
	if !q.Settings.SharesLookup(q.Match.Policy) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, s.RequestTimeout)
	defer cancel()
	page, err := s.Internal.List(ctx, onced.ListRequest{AllTenants: true, Scope: &q.ID.Scope, Prefix: string(q.ID.Key), Exact: true, Limit: 2})
	isOther := func(rec onced.Record) bool { return rec.Tenant != q.ID.Tenant }
	if err == nil && page.NextCursor == "" && !slices.ContainsFunc(page.Records, isOther) {
		return false
	}
	q.Log.Warn("gateway: the lookup found a rejected key, perhaps for another account; settle the key, or set lookup_by_account if the lookup tells accounts apart",
		protect.ConsoleLink(s.Console, q.ID))
	return true
}

// leaveToOperator gives stored.AmbiguousAtGateway to a record whose holder failed before it had asked the service.
func (s Settler) leaveToOperator(ctx context.Context, q *Query, rec onced.Record) {
	log := protect.WithRecord(q.Log, q.ID, rec)
	log.Warn("gateway: the outcome of the operation is unknown", "reason", stored.AmbiguousAtGateway, protect.ConsoleLink(s.Console, q.ID))
	if _, err := s.Keeper.Complete(ctx, onced.CompleteRequest{ID: q.ID, Token: rec.Token, Unknown: true, Reason: stored.AmbiguousAtGateway}); err != nil {
		q.Log.Debug("gateway: storing the reason for an unknown outcome failed; the next lookup tries again", "error", err)
	}
}

package gateway

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/admission"
	"github.com/onced/onced/gateway/internal/breaker"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/reports"
)

// routeLimits is what a route knows of its requests to the upstream. It outlives a reload.
type routeLimits struct {
	limiter           // its slots
	listeners limiter // for late responses
	breaker   breaker.Breaker
}

// enter takes one of the route's slots. It returns false if no slot is free.
func (g *Gateway) enter(cfg *activeConfig, p *routes.Policy, account string) bool {
	if !cfg.limiters[p.Match].acquire(account) {
		return false
	}
	g.Meter.InFlight(p.Match, 1)
	return true
}

// leave frees a slot that enter has taken.
func (g *Gateway) leave(cfg *activeConfig, p *routes.Policy, account string) {
	cfg.limiters[p.Match].release(account)
	g.Meter.InFlight(p.Match, -1)
}

// leave gives up what a round has taken.
func (o *operation) leave() {
	o.circuit.End(breaker.Neutral)
	o.freeSlot()
}

// takeSlot takes a slot for the operation. It returns false if no slot is free.
func (o *operation) takeSlot() bool {
	o.admitted = o.g.enter(o.cfg, o.policy, o.id.Tenant)
	return o.admitted
}

// freeSlot frees the operation's slot, if it has one.
func (o *operation) freeSlot() {
	if o.admitted {
		o.admitted = false
		o.g.leave(o.cfg, o.policy, o.id.Tenant)
	}
}

// admission returns the admission of the operation's current reserve.
func (o *operation) admission() *admission.Admission {
	return &admission.Admission{
		Keeper: o.g.Keeper, Internal: o.g.Internal, RequestTimeout: o.g.RequestTimeout,
		Request: &o.reservation.Request, Wait: o.wait, Client: o.req.Context(), Closing: o.g.closing,
		Round: o.round, ReplayOnly: o.replayWithoutSlot, Settle: o.settleBlockers,
	}
}

// round waits for the breaker, takes a slot, and then reserves the key. The order matters, because a reservation that cannot run
// would block the key.
func (o *operation) round(left time.Duration) admission.Result {
	end := time.Now().Add(left)
	if err := o.passBreaker(left); err != nil {
		o.leave()
		return admission.Result{Err: err}
	}
	if !o.admitted {
		o.g.gated.gate.Overflowed()
		o.leave()
		return admission.Result{NoSlot: true}
	}
	if o.delayed {
		left = max(time.Until(end), 0)
	}
	r := o.reserve(left)
	if r.Err == nil && !r.Replayed && o.checkStillWanted() != nil {
		o.settle(protect.Ending{Outcome: protect.NotExecuted}, nil)
		r.Err = errNotWanted
	}
	if r.Err != nil || r.Replayed {
		o.leave()
	}
	if denial := r.Order.Denied(r.Err); r.Err != nil && denial != nil {
		o.noteDenial(denial)
		r.Err = denial
	}
	return r
}

// reserve reserves the key. If the outcome of an earlier attempt is unknown and the route has a lookup, it
// looks up the operation. During a gap, it does so before it returns a reservation.
func (o *operation) reserve(left time.Duration) admission.Result {
	o.reservation.State = protect.State{
		CanLookUp: o.policy.CanProbe(), AsksInGap: o.policy.AsksInGap(), SharedLookup: o.cfg.SharesLookup(o.policy),
	}
	// A wait inside the reserve saves calls. But it holds the slot, and does not look up a blocker that becomes unknown.
	wait := left
	if o.policy.IsGuarded() || o.cfg.limiters[o.policy.Match].busy() {
		wait = 0
	}
	r := admission.Reserve(o.req.Context(), o.reservation, o.order, wait)
	if o.reservation.State.Step == protect.LookUp {
		order := r.Order
		r = o.lookUp(r.Err, left)
		r.Order = cmp.Or(r.Order, order)
	} else if onced.CodeOf(r.Err) == onced.CodeOutcomeUnknown && !o.policy.HasPays() { // The node knows what the lookup of an order can settle.
		r.Err = o.adviseWithoutLookup(r.Err)
	}
	switch o.reservation.State.Step {
	case protect.Ask:
		r.ReserveResult, r.Err = o.askInGap(r.ReserveResult)
	case protect.Release: // the reservation could not be confirmed
		o.settle(protect.Ending{Outcome: protect.NotExecuted}, nil)
	}
	return r
}

// replayWithoutSlot handles a request when the route has no free slot. It can still respond with a replay or a
// conflict if the node's own table has the completed record. All other requests fail, and the client has to retry
// them.
func (o *operation) replayWithoutSlot() (onced.ReserveResult, error) {
	defer o.g.gated.reads.Add(-1)
	limit := int64(maxReads)
	if o.g.gated.hasSeen(o.id.Key) {
		limit = maxSeenReads
	}
	if o.g.gated.reads.Add(1) > limit {
		return onced.ReserveResult{}, o.g.overloaded(o.policy)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(o.req.Context()), o.g.RequestTimeout)
	defer cancel()
	rec, err := o.g.Keeper.Get(ctx, onced.GetRequest{ID: o.id, Stale: true})
	isKept := rec.Unconfirmed || rec.ExpiresAt.Time().After(time.Now())
	// An imported record has no fingerprint until a reserve sets it.
	if err == nil && rec.State == onced.StateCompleted && rec.Fingerprint != "" && isKept {
		if o.reservation.Matches(rec) {
			return onced.ReserveResult{Replayed: true, Record: rec}, nil
		}
		if !protect.MayBeEarlier(rec) { // Otherwise, only a reserve can tell whether this is a conflict.
			return o.reservation.ReplayRedirect(ctx, onced.ConflictWith(rec))
		}
	}
	return onced.ReserveResult{}, o.g.overloaded(o.policy)
}

// overloaded counts a request that was rejected because the route has no free slot, and returns its error.
func (g *Gateway) overloaded(p *routes.Policy) error {
	g.Meter.Overloaded(p.Match, "max_concurrent")
	return &onced.Problem{Code: onced.CodeUnavailable, RetryAfter: time.Second, Detail: fmt.Sprintf(
		"the route has reached its limit of %d concurrent requests (max_concurrent); nothing was started", p.MaxConcurrent)}
}

// limiter limits a route's concurrent requests to the upstream. The limit can change at any time.
type limiter struct {
	used, limit atomic.Int64
	// fair gives an account its first slot even above the limit, unless that many accounts have one. So a few accounts cannot
	// keep the others out, and the total stays below twice the limit.
	fair atomic.Bool

	mu       sync.Mutex
	accounts map[string]int // their slots
}

// acquire takes a slot. It returns false if no slot is free. Unprotected requests have the account "".
func (l *limiter) acquire(account string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	taken := l.used.Load()
	if l.fair.Load() && l.accounts[account] == 0 {
		taken = int64(len(l.accounts))
	}
	if taken >= l.limit.Load() {
		return false
	}
	if l.accounts == nil {
		l.accounts = map[string]int{}
	}
	l.accounts[account]++
	l.used.Add(1)
	return true
}

// release frees a slot that acquire has taken.
func (l *limiter) release(account string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.used.Add(-1)
	if l.accounts[account]--; l.accounts[account] == 0 {
		delete(l.accounts, account)
	}
}

// busy reports whether more than half of the slots are in use.
func (l *limiter) busy() bool { return 2*l.used.Load() > l.limit.Load() }

// This part connects requests to package breaker.

// delayedOverhead is what a delayed request counts besides its body, for its connection and its goroutines.
const delayedOverhead = 16 << 10

var errNotWanted = onced.Problemf(onced.CodeUnavailable, "the client has left or the gateway is shutting down; nothing was started")

// passBreaker takes a slot if one is free, unless the route's breaker refuses the request. The breaker concerns only keys without
// a record, and first delays them. left is the rest of the request's wait.
func (o *operation) passBreaker(left time.Duration) error {
	if !o.policy.HasBreaker {
		o.takeSlot()
		return nil
	}
	route := o.policy.Match
	target := breaker.TargetOf(o.req, o.body)
	o.circuit = o.cfg.limiters[route].breaker.Attempt(o.id.Tenant, target, o.policy.Timeout, o.policy.BreakerWait)
	cause := o.circuit.Stopped()
	if cause == "" {
		if o.takeSlot() || !o.circuit.HasDelayed() {
			return nil
		}
	}

	isNew, err := o.isNewKey()
	if isNew {
		if cause != "" && o.g.logLimit.due(route, cause) {
			o.log.Warn("gateway: the circuit breaker delays or refuses new keys, because the service "+cause, "route", route, "tenant", o.id.Tenant)
		}
		if o.delay(left) {
			return o.checkStillWanted()
		}
		if o.delayed { // A duplicate may have run meanwhile.
			isNew, err = o.isNewKey()
			cause = cmp.Or(o.circuit.Stopped(), cause)
		}
	}
	switch {
	case err != nil:
		return err
	case !isNew:
		o.takeSlot()
	case cause != "":
		return o.refuseNewKey(cause)
	}
	return o.checkStillWanted()
}

// isNewKey reports whether the key has no record. It needs no majority, because a replay needs none.
func (o *operation) isNewKey() (bool, error) {
	ctx, cancel := context.WithTimeout(o.background(), o.g.RequestTimeout)
	defer cancel()
	_, err := o.g.Internal.Get(ctx, onced.GetRequest{ID: o.id, Stale: true})
	if onced.CodeOf(err) == onced.CodeUnavailable {
		return false, err
	}
	return onced.CodeOf(err) == onced.CodeKeyNotFound, nil
}

// delay waits until the breaker lets the request pass and it has a slot, and reports whether it has one. Delayed
// requests may use only a part of the memory for bodies, so that the rest remains for replays.
func (o *operation) delay(left time.Duration) bool {
	left = max(left, o.policy.BreakerWait-time.Since(o.started))
	hold := o.newHold(&o.g.delayed)
	defer hold.Release()
	if left > 0 && hold.TryAdd(o.holds.body.Bytes()+delayedOverhead) {
		o.delayed = true
	} else {
		left = 0
	}
	ctx, cancel := o.admission().WaitContext(left)
	defer cancel()
	return o.circuit.Await(ctx, o.takeSlot)
}

// checkStillWanted returns an error if a delayed request must not start. Its caller may have given up and paid in another way.
func (o *operation) checkStillWanted() error {
	if o.delayed && !o.admission().StillWanted() {
		return errNotWanted
	}
	return nil
}

// refuseNewKey counts a refusal of the breaker, and returns its error.
func (o *operation) refuseNewKey(cause string) error {
	route := o.policy.Match
	o.g.Meter.Overloaded(route, "breaker")
	o.g.counts.add(reports.Report{Warnings: []reports.Warning{{Kind: "breaker", Subject: reports.ShortenName(route)}}})
	problem := onced.Problemf(onced.CodeUpstreamUnavailable, "the service behind the gateway %s; nothing was started", cause)
	return retryAfter(problem, 5*time.Second)
}

// breakerResult returns what a response says about the service. A 4xx says nothing, because any client can cause one, and
// a service that has lost its database can still send it.
func (r *response) breakerResult() breaker.Result {
	blamesClient := r.meaning/100 == 4 && r.meaning != http.StatusRequestTimeout
	switch {
	case r.outcome == protect.Unknown && !blamesClient:
		return breaker.Failed
	case r.outcome == protect.Executed && r.meaning < 400:
		return breaker.Succeeded
	}
	return breaker.Neutral
}

// gatedKeeper measures how long new keys wait for the cluster, so that the gateway can refuse the excess of an overload.
//
// Identifying a request and asking a node would take the time that the admitted requests need. So a key counts as new unless this
// gateway has seen it recently, with any account.
type gatedKeeper struct {
	onced.Keeper
	gate intake.Gate
	seen [1 << 17]atomic.Uint32 // hashes of keys, which displace each other

	reads atomic.Int64 // in flight, for requests without a slot
}

// gateFloor is enough keys to fill batches.
const gateFloor = 64

// maxReads limits how many unseen keys of full routes are read at once, only to find out whether they are replays.
const maxReads = 32

// maxSeenReads is the same for likely replays. Outside of a node, each read needs a connection.
const maxSeenReads = 256

var seenSeed = maphash.MakeSeed()

// place returns where a key is remembered, and as what.
func (k *gatedKeeper) place(key onced.Key) (*atomic.Uint32, uint32) {
	hash := maphash.Comparable(seenSeed, key)
	return &k.seen[hash%uint64(len(k.seen))], uint32(hash >> 32)
}

func (k *gatedKeeper) hasSeen(key onced.Key) bool {
	place, hash := k.place(key)
	return place.Load() == hash
}

// Reserve implements onced.Keeper. The first reserve of a key does not wait for a running operation, so that it measures only
// the cluster, and can join a batch. If the key is busy, the admission waits instead.
func (k *gatedKeeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	place, hash := k.place(r.Key)
	if place.Load() == hash {
		return k.Keeper.Reserve(ctx, r)
	}
	r.Wait = 0
	entered := k.gate.Enter()
	result, err := k.Keeper.Reserve(ctx, r)
	k.gate.Leave(entered, err == nil && !result.Replayed)
	if onced.CodeOf(err) != onced.CodeUnavailable {
		place.Store(hash)
	}
	return result, err
}

// checkOverload returns an error if the request is a part of the excess.
func (g *Gateway) checkOverload(route string, key onced.Key) error {
	if g.gated.hasSeen(key) || !g.gated.gate.Refuses() {
		return nil
	}
	g.Meter.Overloaded(route, "cluster")
	return intake.Overloaded()
}

package lookup

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/stored"
)

// Deps are the dependencies of a Resolver. All but Lookups are required.
type Deps struct {
	Settler
	Lookups  onced.Lookups // nil means that orders are not looked up
	Upstream *upstream.Client
	Logger   *slog.Logger
	Settings func() *routes.Settings           // returns the active settings
	Observe  func(route string, result Result) // is called for each lookup in the background
	Owns     func(onced.Record) bool           // reports whether an unknown attempt went to this gateway's service
	// Start counts a lookup in the background, so that a shutdown can wait for its Done. It returns false if a shutdown has
	// begun.
	Start func() bool
	Done  func()
}

// Resolver looks up operations with an unknown outcome in the background, so that they are settled even if the client
// does not retry. It completes or releases their records, but never runs an operation.
//
// The gateway that ran an operation uses the headers of its request, which it keeps only in memory. If that gateway
// has failed, the other gateways of the service find the record in the cluster and use lookup_headers.
type Resolver struct {
	deps     Deps
	blockers blockerLookups
	start    sync.Once
	changed  chan struct{} // has a value if a lookup may be due earlier than expected

	mu       sync.Mutex
	unknown  map[onced.ID]*unknownOperation
	headers  int // the size of the headers in unknown, in bytes
	inFlight int // lookups
	started  int // lookups

	maxInFlight int // MinLookups if the last lookup did not settle an outcome, otherwise maxLookups
}

// unknownOperation is an operation that the resolver looks up. The mutex of the resolver protects it.
type unknownOperation struct {
	id      onced.ID
	token   onced.Token   // of the unknown attempt
	request *http.Request // as the client sent it, without the body; nil if it is not in this gateway's memory
	since   time.Time     // when this gateway becomes responsible for the operation
	next    time.Time     // when the next lookup is due
	busy    bool          // a lookup is in flight
	denials int           // of the lookups of its order; the lookup in flight owns this field
}

// The limits of a Resolver.
const (
	maxLookups         = 8        // at the same time
	MinLookups         = 2        // one for the newest operation, and one for the longest wait
	maxUnknown         = 10_000   // operations in memory
	maxResolverHeaders = 64 << 20 // bytes
	searchInterval     = 10 * time.Second
	// senderFirst is how long the gateway that reported an unknown outcome has to settle it before the others try.
	senderFirst = 30 * time.Second
	// retriesFirst is how long a rejected operation is left to its retries, with which lookups would share a rate limit.
	retriesFirst = time.Minute

	// The pause after a failed lookup is half of the time since the outcome became unknown, within these limits.
	MinPause = time.Second
	MaxPause = 10 * time.Minute
	MaxAge   = 24 * time.Hour // after this time, only a duplicate or an operator can settle the outcome
)

// NewResolver returns a Resolver. It sends no lookups in the background before Start.
func NewResolver(d Deps) *Resolver {
	return &Resolver{deps: d, changed: make(chan struct{}, 1), unknown: map[onced.ID]*unknownOperation{}, maxInFlight: maxLookups}
}

// Start starts the lookups in the background, which continue until ctx ends. Later calls have no effect.
func (r *Resolver) Start(ctx context.Context) {
	r.start.Do(func() {
		go r.run(ctx)
		go r.searchRegularly(ctx) // A search can take minutes, so lookups must not wait for it.
	})
}

// Suspend prevents lookups in the background, for tests that count lookups. It must be called before the first one.
func (r *Resolver) Suspend() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.maxInFlight = 0
}

// Add schedules lookups for an attempt of this gateway that ends with an unknown outcome.
func (r *Resolver) Add(id onced.ID, token onced.Token, request *http.Request) {
	now := time.Now()
	r.schedule(&unknownOperation{id: id, token: token, request: outbound.Detach(request), since: now, next: now.Add(MinPause)})
	r.wake()
}

// schedule adds an operation. One that search found is added only if its attempt is new and there is room for it.
// The caller must call wake afterward.
func (r *Resolver) schedule(u *unknownOperation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	known, full := r.unknown[u.id], len(r.unknown) >= maxUnknown
	switch {
	case u.request == nil && (known != nil && known.token >= u.token || known == nil && full):
		return
	case known != nil:
		r.forget(known)
	case full:
		var other *unknownOperation
		for _, other = range r.unknown {
			if other.request == nil { // A search finds a record again, but not the client's headers.
				break
			}
		}
		r.forget(other)
	}
	if r.headers+headerSize(u.request) > maxResolverHeaders {
		u.request = nil
	}
	r.unknown[u.id] = u
	r.headers += headerSize(u.request)
}

// forget removes an operation. The caller holds mu.
func (r *Resolver) forget(u *unknownOperation) {
	if r.unknown[u.id] == u {
		delete(r.unknown, u.id)
		r.headers -= headerSize(u.request)
	}
}

func headerSize(r *http.Request) int {
	if r == nil {
		return 0
	}
	size := len(r.URL.Path) + len(r.URL.RawQuery) // the query is in memory, too, although lookups do not need it
	for name, values := range r.Header {
		size += len(name) + len(strings.Join(values, ""))
	}
	return size
}

func (r *Resolver) wake() {
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

// run looks up operations until ctx ends.
func (r *Resolver) run(ctx context.Context) {
	for ctx.Err() == nil {
		timer := time.NewTimer(time.Until(r.startLookups(ctx, time.Now().Add(MaxPause))))
		select {
		case <-ctx.Done():
		case <-r.changed:
		case <-timer.C:
		}
		timer.Stop()
	}
}

// startLookups starts the lookups that are due. It alternates between the newest operation, because its client may
// still be waiting, and the one that has waited longest. It returns when the next lookup is due, or limit if that is
// earlier.
func (r *Resolver) startLookups(ctx context.Context, limit time.Time) time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	for now := time.Now(); r.inFlight < r.maxInFlight; { // the end of a lookup wakes run
		var first *unknownOperation
		newest := r.started%2 == 0
		for _, u := range r.unknown {
			switch {
			case u.busy:
			case now.Before(u.next):
				limit = earlier(limit, u.next)
			case first == nil || newest && u.since.After(first.since) || !newest && u.next.Before(first.next):
				first = u
			}
		}
		if first == nil || !r.deps.Start() {
			break
		}
		first.busy = true
		r.inFlight++
		r.started++
		go r.lookUp(ctx, first)
	}
	return limit
}

// lookUp looks up an operation once.
func (r *Resolver) lookUp(ctx context.Context, u *unknownOperation) {
	defer r.deps.Done()
	next := r.resolve(ctx, u)
	r.mu.Lock()
	defer r.mu.Unlock()
	u.busy, u.next = false, next
	r.inFlight--
	r.maxInFlight = MinLookups // while the service cannot respond, spare it and the cluster
	if next.IsZero() {
		r.maxInFlight = maxLookups
		r.forget(u)
	}
	r.wake()
}

// searchRegularly repeats search until ctx ends.
func (r *Resolver) searchRegularly(ctx context.Context) {
	var previous time.Duration // the pause that the previous search asked for
	for ctx.Err() == nil {
		pause := r.search(ctx)
		// The pause grows only after two slow searches in a row, because a single one may have waited for a leader.
		select {
		case <-time.After(max(searchInterval, min(pause, previous))):
		case <-ctx.Done():
		}
		previous = pause
	}
}

// search schedules lookups for the operations of other gateways, which may have failed. It suggests a pause before the
// next search. The pause grows with the duration of the search, to spare the cluster.
func (r *Resolver) search(ctx context.Context) (pause time.Duration) {
	pacer := intake.StartScan()
	list := onced.ListRequest{AllTenants: true, State: onced.StateUnknown, Limit: onced.MaxListLimit}
	for more := true; more; more = list.Cursor != "" {
		if list.Cursor != "" {
			pacer.Rest(ctx)
		}
		call, cancel := context.WithTimeout(ctx, r.deps.RequestTimeout)
		page, err := r.deps.Internal.List(call, list)
		cancel()
		if err != nil {
			if ctx.Err() == nil {
				r.deps.Logger.Debug("gateway: listing unknown operations failed", "error", err)
			}
			return searchInterval
		}
		for _, rec := range page.Records {
			age := time.Since(rec.UnknownSince().Time())
			if age > MaxAge || !r.canSettle(rec) {
				continue
			}
			due := time.Now()
			if rec.ReportedUnknownAt != 0 && age >= 0 && age < senderFirst {
				due = due.Add(senderFirst - age) // With many records, the next search can be minutes away.
			}
			r.schedule(&unknownOperation{id: rec.ID, token: rec.Token, since: due, next: due})
		}
		r.wake()
		list.Cursor = page.NextCursor
	}
	return pacer.Pause(10)
}

// canSettle reports whether this gateway has a lookup for an unknown record without the client's request.
func (r *Resolver) canSettle(rec onced.Record) bool {
	return r.QueryFor(rec, nil) != nil || r.paymentOf(rec, nil) != nil
}

// again returns when to repeat a lookup that has just failed.
func (u *unknownOperation) again() time.Time {
	return time.Now().Add(min(max(time.Since(u.since)/2, MinPause), MaxPause))
}

// resolve looks up an operation once and records the outcome. It returns when to try again, or the zero time if there
// is nothing left to do.
func (r *Resolver) resolve(ctx context.Context, u *unknownOperation) (next time.Time) {
	age := time.Since(u.since)
	if age > MaxAge {
		return time.Time{}
	}
	ctx, cancel := context.WithTimeout(ctx, (5+maxLookupRequests)*r.deps.RequestTimeout)
	defer cancel()
	rec, err := r.deps.Keeper.Get(ctx, onced.GetRequest{ID: u.id})
	switch {
	case onced.CodeOf(err) == onced.CodeKeyNotFound:
		return time.Time{}
	case err != nil:
		return u.again()
	case rec.Token != u.token: // another attempt has started, perhaps for another request
		return time.Time{}
	case rec.State == onced.StateInProgress: // this gateway has not recorded the unknown outcome yet
		return u.again()
	case rec.State != onced.StateUnknown:
		return time.Time{}
	case rec.UnknownReason == stored.UnconfirmedRejection && age < retriesFirst:
		return u.since.Add(retriesFirst)
	}
	q := r.QueryFor(rec, u.request)
	if age > senderFirst && len(r.deps.Settings().ProbeHeaders) > 0 { // the client's credentials can have expired
		q = cmp.Or(r.QueryFor(rec, nil), q)
	}
	if q == nil {
		return r.resolveOrder(ctx, u, rec)
	}
	next, result := r.resolveKey(ctx, u, rec, q)
	if result != Failed {
		return next
	}
	r.resolveOrder(ctx, u, rec) // The lookup by key sets the pace, because it must come first each time.
	return next
}

// resolveKey is resolve for the lookup by key. The result is "" if it has sent none.
func (r *Resolver) resolveKey(ctx context.Context, u *unknownOperation, rec onced.Record, q *Query) (next time.Time, result Result) {
	if u.request == nil {
		if turn := r.deps.nextTurn(ctx, keyTurn, q.ID); time.Now().Before(turn) {
			return turn.Add(rand.N(time.Second)), "" // otherwise, the gateway next to the leader would always be first
		}
	}
	err := r.deps.Settle(ctx, q, rec, Options{}, func(f Finding) {
		result = f.Result
		r.deps.Observe(q.Match.Policy.Match, f.Result)
		if r.deps.record(ctx, rec, f) {
			return
		}
		// After Ambiguous, the next turn ends without a lookup.
		next = u.again()
		if f.Result == TooEarly { // the next lookup can settle the outcome
			next = earlier(next, time.Now().Add(q.Match.Policy.AttemptWindow(rec).Ends(rec).Sub(f.Now)))
		}
		if pause := time.Until(next); u.request == nil && pause > 0 {
			r.deps.setNextTurn(ctx, q.Log, keyTurn, q.ID, pause)
			if f.Result == Failed {
				next = next.Add(pause / 4) // another gateway may be able to reach the service
			}
		}
	})
	if err != nil { // a duplicate or another gateway is looking up the operation
		return u.again(), ""
	}
	return next, result
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// QueryFor returns the query for the unknown attempt of rec. request is the client's
// request, or nil to create one from the record. It returns nil if no route of this gateway can settle the outcome.
func (r *Resolver) QueryFor(rec onced.Record, request *http.Request) *Query {
	cfg := r.deps.Settings()
	s, ok := r.standInFor(cfg, rec, request)
	if !ok || !s.hasAccount || !s.match.Policy.CanProbe() || !s.match.HasScope(rec.Scope) {
		return nil
	}
	q := &Query{
		Upstream: r.deps.Upstream, Settings: cfg, Match: s.match, ID: rec.ID, Request: s.request, RequestTimeout: r.deps.RequestTimeout,
		Log: r.deps.Logger.With("request_id", outbound.RequestIDOf(s.request)),
	}
	if q.AwaitsOperator(rec) {
		return nil
	}
	return q
}

// standIn is the request from which a lookup in the background is built.
type standIn struct {
	request    *http.Request
	match      routes.Match
	hasAccount bool // the request names the account of the record
}

// standInFor returns the standIn for the unknown attempt of rec. request is the client's request, or nil to create one from
// the record. ok is false if no route of this gateway may look the attempt up.
func (r *Resolver) standInFor(cfg *routes.Settings, rec onced.Record, request *http.Request) (s standIn, ok bool) {
	s = standIn{request: request, hasAccount: true}
	var policy *routes.Policy // nil if the client's request decides, as for a duplicate
	if request == nil {
		policy = cfg.PolicyOfRecord(rec)
		if policy == nil || !r.deps.Owns(rec) {
			return s, false
		}
		s.request, s.hasAccount = requestOf(cfg, rec)
		if s.request == nil {
			return s, false
		}
	}
	var err error
	s.match, err = cfg.MatchRetry(s.request)
	isOtherRoute := policy != nil && s.match.Policy != policy
	if err != nil || isOtherRoute || s.match.Policy == nil {
		return s, false
	}
	// If a route only observes, duplicates reach the service, so a lookup can be wrong a moment later.
	return s, !s.match.Policy.Observes
}

// requestOf returns a request with the target of a record and the credentials in lookup_headers, or nil if the record does not
// contain the complete URL. hasAccount reports whether the request also names the record's account.
func requestOf(cfg *routes.Settings, rec onced.Record) (r *http.Request, hasAccount bool) {
	t, ok := outbound.ParseTarget(rec.Request)
	if !ok || t.String() != rec.Request {
		return nil, false
	}
	r = &http.Request{Method: t.Method, URL: &url.URL{Path: t.URL.Path, RawPath: t.URL.RawPath}, Header: http.Header{}}
	maps.Copy(r.Header, cfg.ProbeHeaders)
	hasAccount = cfg.Account.SetTenant(r.Header, rec.Tenant)
	return outbound.WithRequestID(t.Addressed(r)), hasAccount
}

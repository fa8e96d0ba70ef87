package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/errorpage"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/wire"
)

// Middleware makes the operations of an HTTP handler happen once. It panics if options.Account is nil, if
// options.Mode or one of options.Methods is mistyped, or if the options for lookups, steps, and guards do not fit
// together.
//
// The handler runs to its end even if the client disconnects. It can get its reservation from
// ReservationOf, and should pass the token on to other services as a fencing token. Its response is
// kept in memory until it is stored. Only an event stream (text/event-stream) is sent as it is written. If it
// cannot be stored as complete, the middleware breaks it off, and panics with http.ErrAbortHandler.
//
// After a panic, the outcome is unknown, even if middleware inside this one responds while the panic unwinds, with a
// success or with a status that would free the key. A status that is sent later, or for an error that a handler returns
// to a router, looks like any other response. If such an error can follow the operation, set Options.Lookup, respond
// with a 5xx, or set the header Onced-Outcome to unknown.
//
// In Echo, Gin, and Fiber, wrap the whole router, or a handler that is mounted with echo.WrapHandler, gin.WrapH, or
// adaptor.HTTPHandler. Their adapters for middleware can hide the response, so they are refused with a 503. Behind one
// for Gin, the middleware also aborts the request.
//
// The log and the cluster's status show a guard in options.Routes whose pattern seems to match no route.
//
// If the handler forwards the request, for example with httputil.ReverseProxy, its http.Transport must have
// DisableKeepAlives set. Otherwise, net/http repeats a request with an Idempotency-Key if a reused connection
// breaks, and the operation can run twice.
func Middleware(keeper onced.Keeper, options Options) func(http.Handler) http.Handler {
	m := &middleware{keeper: keeper, Options: options.withDefaults(), tally: tallyOf(keeper)}
	var err error
	if m.routes, err = newRouteTable(&m.Options); err == nil {
		err = m.startLookups()
	}
	if err == nil {
		err = m.startOrderLookups()
	}
	if err != nil {
		panic("client: Middleware: " + err.Error())
	}
	m.watchPatterns()
	m.setHandle()
	if options.Methods == nil {
		m.keyed = m.forKeyedMethods()
	}
	return func(next http.Handler) http.Handler {
		m.noteHandler(next)
		wrap := findAdapter(true)
		var first sync.Once // A service can add its routes after this call.
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			o := &operation{middleware: m, w: w, r: r, adapter: wrap}
			if !slices.Contains(m.Methods, strings.ToUpper(r.Method)) {
				o.serveOtherMethod(next)
				return
			}
			first.Do(func() { m.findRoutes(r, next) })
			if m.Optional && m.Key == nil && len(r.Header[onced.KeyHeader]) == 0 && !m.isGuarded(r, next) {
				m.passWithoutKey(w, r, next)
				return
			}
			o.serve(next)
		})
	}
}

type middleware struct {
	keeper onced.Keeper
	Options
	routes routeTable
	handle func(*operation, http.Handler) // depends on the Mode

	keyed  *middleware // see forKeyedMethods; nil if Methods is set
	yields bool        // this is such a middleware, see claim

	tally     *tally
	patterns  []*guardPattern
	warnOfGet sync.Once

	adapterWarning sync.Once

	answerer     *protect.Answerer // nil unless lookups are used
	lookupScopes []string          // the scopes of the records that it is responsible for
}

func (m *middleware) setHandle() {
	m.handle = (*operation).protect
	if m.Mode.observes() {
		m.handle = newObserver(m).observe
	}
}

// serve protects or observes a request.
func (o *operation) serve(next http.Handler) {
	o.adapter = adapterOfRequest(o.adapter, next)
	o.handle(o, next)
}

// serveOtherMethod handles a request whose method is not in Methods.
func (o *operation) serveOtherMethod(next http.Handler) {
	switch {
	case o.escapesGuard(o.r, next):
		o.adapter = adapterOfRequest(o.adapter, next)
		o.reject(o.guardFailed(fmt.Errorf("the method %.20q is missing in Options.Methods", o.r.Method)))
		o.stopGin()
	case o.keyed != nil && isKeyedMethod(o.r):
		o.middleware = o.keyed
		o.serve(next)
	default:
		o.checkGetRoute(o.r, next)
		next.ServeHTTP(o.w, o.r)
	}
}

// passWithoutKey runs the handler without protection.
func (m *middleware) passWithoutKey(w http.ResponseWriter, r *http.Request, next http.Handler) {
	if m.Steps && r.Context().Value(stepsKey{}) == nil {
		r = r.WithContext(withUnprotectedSteps(r.Context(), &m.Options))
	}
	next.ServeHTTP(w, r)
}

// operation is a protected request.
type operation struct {
	*middleware
	w           http.ResponseWriter
	r           *http.Request
	adapter     adapter
	account     string
	id          onced.ID
	fingerprint string
	listed      string         // the pattern in Options.Routes that matches, or ""
	tag         string         // see protect.Tag
	subject     *onced.Subject // nil without labels
	payment     Payment        // zero without Pays
	noOrder     error          // why the order of the payment is invalid, or nil
	keepsMarks  bool           // the stored response has the handler's Onced-Outcome, for guards
	attempt     uint32
	steps       *steps // nil without Options.Steps

	earlierTenant bool // see findEarlierTenant

	reservation *protect.Operation
	cancel      context.CancelCauseFunc // ends the handler's context
	returned    atomic.Bool             // the handler has returned, and only its response remains to be stored
	claimed     atomic.Bool             // see claim
	innerWaits  atomic.Bool             // a guard has advised the handler's last call of Once to wait
	innerFailed atomic.Bool             // an inner call has returned an innerError
	innerStatus atomic.Int64            // of the last error of an inner call, other than the refusal of a guard, or 0
	warned      bool                    // Options.Lost was called; only used by the goroutine that renews the lease
}

type (
	reservationKey struct{}
	operationKey   struct{}
)

// ReservationOf returns the reservation of a protected handler, given the context of its request. It
// includes the token, the attempt, and the checkpoint of the previous attempt.
func ReservationOf(ctx context.Context) (onced.Record, bool) {
	record, ok := ctx.Value(reservationKey{}).(onced.Record)
	return record, ok
}

// protect runs the handler once for the request's key.
func (o *operation) protect(next http.Handler) {
	defer hold(o.keeper, nil)()
	if !o.runOrRespond(next) {
		o.stopGin()
	}
}

// runOrRespond runs the handler or responds in its place. It reports whether the handler has run.
func (o *operation) runOrRespond(next http.Handler) bool {
	w, r := o.w, o.r
	body, err := o.prepare(next, func() ([]byte, error) {
		if o.Key != nil { // The request may pass, so its body must remain.
			return readAhead(r, o.MaxRequest)
		}
		return io.ReadAll(http.MaxBytesReader(w, r.Body, o.MaxRequest))
	})
	if errors.Is(err, errUnprotected) {
		o.passWithoutKey(w, r, next)
		return true
	}
	if err != nil {
		o.fail(err)
		return false
	}
	claim(r.Context(), r.Header.Get(onced.KeyHeader))
	if err = o.findSubject(next, body); err == nil {
		err = o.checkOuterGuards()
	}
	if err != nil {
		o.reject(err)
		return false
	}
	if outer := observationOf(r, o.id); outer != nil {
		outer.stepAside()
	}
	if err := o.findEarlierTenant(); err != nil {
		o.fail(o.hideClusterProblem(err))
		return false
	}
	if err := o.checkRecovery(); err != nil {
		o.reject(o.hideClusterProblem(err))
		return false
	}
	if isProtected(r, o.id) {
		r.Body = io.NopCloser(bytes.NewReader(body)) // The middleware is used twice, and would wait for itself.
		next.ServeHTTP(w, r)
		return true
	}
	if o.adapter.isRefused() {
		o.reject(o.warnOfAdapter())
		return false
	}
	o.reservation = o.newReservation(body, next)
	o.useTenant()
	if o.noOrder != nil {
		o.replayWithoutOrder(body)
		return false
	}
	result, err := o.reservation.Reserve(r.Context(), o.wait())
	switch {
	case err != nil:
		o.notifier().refused(err)
		o.fail(o.hideClusterProblem(err))
		if o.reservation.State.Step == protect.Release { // The lease expired before the operation could start.
			_ = http.NewResponseController(w).Flush() // The client does not have to wait for the release.
			o.recordOnly(protect.Ending{Outcome: NotExecuted})
		}
	case result.Replayed:
		o.replay(result.Record)
	case o.earlierTenant && result.Record.Attempt == 1: // The record has just gone, so a duplicate may run in the usual tenant.
		o.recordOnly(protect.Ending{Outcome: NotExecuted})
		o.fail(onced.Problemf(onced.CodeUnavailable, "the key was released a moment ago; nothing was started"))
	default:
		o.run(next, body, result)
		return true
	}
	return false
}

// isProtected reports whether an outer middleware runs a request under an ID.
func isProtected(r *http.Request, id onced.ID) bool {
	outer, ok := r.Context().Value(operationKey{}).(*operation)
	return ok && outer.id == id && !outer.returned.Load()
}

// checkRecovery returns an error if the request would not get the lookup or the steps that the options ask for.
func (o *operation) checkRecovery() error {
	if isProtected(o.r, o.id) {
		if outer := o.r.Context().Value(operationKey{}).(*operation); outer.Steps != o.Steps || outer.LookupName != o.LookupName {
			return onced.Problemf(onced.CodeUnavailable, "the request passes through the middleware twice, with different Steps or Lookup; use it only once")
		}
	}
	if o.answerer != nil && !slices.Contains(o.lookupScopes, o.id.Scope) {
		return onced.Problemf(onced.CodeUnavailable, "the scope %q is missing in Options.LookupScopes", o.id.Scope)
	}
	return nil
}

func (o *operation) notifier() *notifier {
	return &notifier{o.keeper, o.OnUnknown, o.Logger, o.account, o.id}
}

func (o *operation) newReservation(body []byte, next http.Handler) *protect.Operation {
	r := o.r
	reservation := &protect.Operation{
		Keeper: o.keeper, Timeout: o.CallTimeout, Log: o.Logger, LeaseEnds: o.leaseEnds,
		Request: onced.ReserveRequest{
			ID: o.id, Fingerprint: o.fingerprint, Lease: o.Lease, Retention: o.Retention, Tombstone: o.Tombstone, OnLapse: o.OnLapse, Timeout: o.Timeout,
			Route: routeOf(r, next), Request: r.Method + " " + mountedPath(r), OwnerSuffix: o.tag, Steps: o.Steps,
			Subject: o.subject, ObserveGuards: o.Mode.observes() && o.hasGuard(),
		},
	}
	if o.payment.isSet() {
		o.payment.addTo(reservation)
	}
	if reservation.Answerer = o.answerer; o.answerer != nil {
		reservation.Request.Lookup = &onced.Lookup{Name: o.LookupName, Account: o.account, ByAccount: o.LookupByAccount}
	}
	if o.Fingerprint == nil {
		reservation.EarlierFingerprints = func(context.Context) ([]string, error) { return []string{earlierFingerprint(r, body)}, nil }
	}
	return reservation
}

// useTenant applies the result of findEarlierTenant to the reservation.
func (o *operation) useTenant() {
	if o.earlierTenant {
		o.reservation.Request.ID = o.id
		o.reservation.KeepEarlier()
	}
}

// routeOf returns the method and the pattern with which an http.ServeMux selects the handler, such as
// "POST /charge/{id}". It returns "" if there is no pattern, because the number of paths has no limit.
func routeOf(r *http.Request, next http.Handler) string {
	pattern := r.Pattern
	if mux, ok := next.(*http.ServeMux); ok {
		_, pattern = mux.Handler(r)
	}
	if pattern == "" || strings.Contains(pattern, " ") {
		return pattern
	}
	return r.Method + " " + pattern
}

// prepare determines the request's tenant, key, and fingerprint. It returns the body, which it gets from read.
//
// Fiber reuses the memory of a request's strings for the next request, so each string that can outlive the request is cloned.
func (o *operation) prepare(next http.Handler, read func() ([]byte, error)) (body []byte, err error) {
	mayPass := o.Key != nil && o.Optional && !o.isGuarded(o.r, next) // A request without a key needs no account.
	if !mayPass {
		if err := o.findTenant(); err != nil {
			return nil, err
		}
	}
	if o.Key == nil {
		if o.id.Key, err = onced.ParseKey(o.r.Header[onced.KeyHeader], onced.MaxHeaderKeyBytes); err != nil {
			return nil, err
		}
		o.id.Scope = o.scopeOf(o.r)
	}
	if body, err = read(); err != nil {
		return nil, o.bodyProblem(err)
	}
	if o.Key != nil {
		if o.id.Key, err = o.keyFromFunction(body, mayPass); err != nil {
			return nil, err
		}
		if mayPass {
			if err := o.findTenant(); err != nil {
				return nil, err
			}
		}
		o.id.Scope = o.scopeOf(o.r)
	}
	o.id.Key, o.id.Scope = onced.Key(strings.Clone(string(o.id.Key))), strings.Clone(o.id.Scope)
	if o.Fingerprint != nil {
		o.fingerprint = strings.Clone(o.Fingerprint(o.r, body))
		return body, nil
	}
	o.fingerprint, o.tag, err = identify(o.r, body)
	return body, err
}

func (o *operation) findTenant() (err error) {
	if o.account, err = o.Account(o.r); err != nil {
		return err
	}
	if o.account == "" {
		return onced.Problemf(onced.CodeUnauthenticated, "the request does not belong to an account")
	}
	o.account = strings.Clone(o.account)
	o.id.Tenant = onced.TenantOf(o.account)
	return nil
}

// bodyProblem returns the problem for an error in reading the request's body.
func (o *operation) bodyProblem(err error) error {
	var exceeded *http.MaxBytesError
	if errors.As(err, &exceeded) {
		return onced.Problemf(onced.CodeRequestTooLarge, "the request body exceeds %d bytes", o.MaxRequest)
	}
	return protect.BrokenBody("reading the request body: %v", err)
}

// run runs the handler and records the outcome.
func (o *operation) run(next http.Handler, body []byte, granted onced.ReserveResult) {
	reservation := granted.Record
	detached := context.WithoutCancel(o.r.Context())
	ctx, cancel := context.WithCancelCause(context.WithValue(detached, reservationKey{}, reservation))
	defer cancel(nil)
	o.cancel, o.attempt = cancel, reservation.Attempt
	o.keepsMarks = o.subject != nil || o.hasGuard() || reservation.Attempt > 1 // An earlier attempt can have set labels.
	renewing := detached
	if o.Timeout > 0 {
		var stop context.CancelFunc
		renewing, stop = context.WithTimeout(detached, o.Timeout)
		defer stop()
		defer context.AfterFunc(renewing, func() { cancel(context.DeadlineExceeded) })()
	}
	o.reservation.StartRenewing(renewing)
	defer o.reservation.StopRenewing() // also after a panic, for example of an option
	if o.Steps {
		o.steps = newSteps(o.reservation, granted, o.account, o.RecordFor)
		ctx = context.WithValue(ctx, stepsKey{}, o.steps)
	}
	request := o.r.WithContext(context.WithValue(ctx, operationKey{}, o))
	request.Header = maps.Clone(o.r.Header)
	request.Header[onced.KeyHeader] = []string{string(o.id.Key)} // without quotes, so that the handler sees one form of the key
	request.Body = io.NopCloser(bytes.NewReader(body))
	request.ContentLength = int64(len(body))
	held := &holder{recorder: recorder{header: http.Header{}}, o: o}
	defer func() {
		if o.returned.Load() {
			return
		}
		reason, cause := "the handler called runtime.Goexit", recover()
		if cause != nil {
			reason = fmt.Sprintf("the handler panicked: %v", cause)
			defer panic(cause)
		}
		if held.streaming {
			defer breakOff(o.w)
		}
		e := o.steps.end(protect.Ending{Outcome: Unknown, Reason: reason})
		if o.claimed.Load() {
			e = protect.Ending{Outcome: NotExecuted}
		}
		o.notifyEnded(e)
		o.recordOnly(e)
	}()
	runInside(request.Context(), func(ctx context.Context) { next.ServeHTTP(held, request.WithContext(ctx)) })
	o.returned.Store(true)
	if held.streaming {
		o.endEvents(&held.recorder, context.Cause(ctx))
		return
	}
	o.finish(held)
}

// hideClusterProblem replaces errors between the service and its cluster, such as a refused token, because the
// client cannot do anything about them. It logs the original error.
func (o *operation) hideClusterProblem(err error) error {
	switch onced.CodeOf(err) {
	case onced.CodeUnauthenticated, onced.CodeForbidden, onced.CodeUnavailable:
		log := o.Logger
		if o.payment.isSet() { // Its token can lack the role.
			log = orDefaultLog(log)
		}
		if shouldLog(err) {
			log.Error("client: a request was refused because its key could not be reserved", "error", err)
		}
		p := onced.Problemf(onced.CodeUnavailable, "the idempotency key could not be reserved, so nothing was started")
		p.RetryAfter = onced.AsProblem(err).RetryAfter
		return p
	}
	return err
}

// fail sends an error response.
func (o *operation) fail(err error) { o.writeProblem(publicProblem(o.w.Header(), err), 0) }

// This part protects a PUT or DELETE that has a key, unless Options.Methods is set.

// forKeyedMethods returns the middleware for these requests. It lacks the options that describe the POST.
func (m *middleware) forKeyedMethods() *middleware {
	o := m.Options
	o.Key, o.Lookup, o.Steps = nil, nil, false
	o.Scope = func(r *http.Request) string {
		// Some clients reuse the key of a POST, so each method has its own scope.
		own := "method:" + strings.ToUpper(r.Method)
		if m.Scope != nil {
			if scope := m.Scope(r); scope != "" {
				return scope + " " + own
			}
		}
		return own
	}
	keyed := &middleware{keeper: m.keeper, Options: o, tally: m.tally, yields: true}
	keyed.setHandle()
	return keyed
}

// isKeyedMethod reports whether a request is a PUT or DELETE with a key that no gateway or outer middleware protects.
func isKeyedMethod(r *http.Request) bool {
	method := strings.ToUpper(r.Method)
	if method != http.MethodPut && method != http.MethodDelete {
		return false
	}
	isTakenCareOf := r.Header.Get("Onced-Token") != "" || r.Context().Value(operationKey{}) != nil
	return r.Header.Get(onced.KeyHeader) != "" && !isTakenCareOf
}

// claim tells the middleware of forKeyedMethods that its handler protects the request's key by itself. That middleware
// then releases its own record, which would otherwise keep a retry from reaching the handler's lookup or steps.
func claim(ctx context.Context, key string) {
	if outer, ok := ctx.Value(operationKey{}).(*operation); ok && outer.yields && key == string(outer.id.Key) {
		outer.claimed.Store(true)
	}
}

// navigationWait is the default of Options.Wait for a browser's navigation. After a double click, the browser shows only
// the response to the second request.
const navigationWait = 10 * time.Second

// wait returns how long the request waits for a running duplicate.
func (o *operation) wait() time.Duration {
	if o.Wait == 0 && errorpage.Wanted(o.r.Header) {
		return navigationWait
	}
	return max(o.Wait, 0)
}

// writeProblem sends a problem as JSON or, to a browser, as a page. A status of 0 means that of the problem's code.
func (o *operation) writeProblem(p *onced.Problem, status int) {
	if !errorpage.Wanted(o.r.Header) {
		wire.WriteProblem(o.w, p, status)
		return
	}
	h := o.w.Header()
	page := errorpage.Render(h, o.r, p, "")
	h.Set("Cache-Control", "no-store")
	if seconds := p.RetryAfterSeconds(); seconds > 0 {
		h.Set("Retry-After", strconv.Itoa(seconds))
	}
	o.send(cmp.Or(status, p.Code.Info().Status), h, page)
}

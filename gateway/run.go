package gateway

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/contract"
	"github.com/onced/onced/gateway/internal/breaker"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/internal/protect"
)

// run sends a reserved operation to the upstream once, records how it ended, and responds to the client.
func (o *operation) run() {
	o.reservation.StartRenewing(o.background())
	o.circuit.Start()
	ctx, timeout := newTimeout(context.WithoutCancel(o.req.Context()), o.policy.AttemptTime())
	out := o.upstreamRequest(ctx)
	o.upstreamTrace = outbound.StartTrace(out, false)
	if o.policy.Listens > 0 {
		o.awaitResponse(ctx, out, timeout)
	} else {
		o.conclude(ctx, o.forward(out, new(atomic.Bool)), timeout)
	}
}

// conclude receives the rest of the response, records how the operation ended, and responds to the client.
func (o *operation) conclude(ctx context.Context, a arrival, timeout *timeout) {
	resp, err := a.resp, a.err
	discards := false
	defer func() {
		if !discards {
			timeout.end(resp)
		}
	}()
	var notSent *upstream.NotSentError
	switch {
	case errors.As(err, &notSent):
		o.finishNotSent(notSent)
	case err != nil:
		o.finishUnknown(err)
	case o.client.grpc:
		o.upstreamTrace.Status = resp.StatusCode
		if discards = o.receiveCall(ctx, resp, timeout); discards {
			o.discardStream(resp, timeout)
		}
	default:
		o.upstreamTrace.Status = resp.StatusCode
		o.receive(ctx, resp, timeout)
	}
}

// forward sends the operation to the upstream once. A *upstream.NotSentError means that the upstream did not
// process it. After any other error, the operation may have happened. It sets sent when it begins to send.
func (o *operation) forward(out *http.Request, sent *atomic.Bool) arrival {
	ctx := out.Context()
	ready := func() error {
		err := o.reservation.Ready(ctx) // connecting may have taken longer than the lease
		sent.Store(err == nil)
		return err
	}
	resp, err := o.g.upstream.Send(out, o.policy.ReuseConnections, ready)
	if notSent := (*upstream.NotSentError)(nil); err != nil && !errors.As(err, &notSent) {
		return arrival{err: brokenBy(ctx, err)}
	}
	return arrival{resp, err}
}

// brokenBy explains an error of the connection to the service.
func brokenBy(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return fmt.Errorf("the connection to the service broke before its response was complete: %w", err)
}

// upstreamRequest returns the client's request as the upstream receives it.
func (o *operation) upstreamRequest(ctx context.Context) *http.Request {
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		Got1xxResponse: func(status int, h textproto.MIMEHeader) error {
			o.client.sendInformational(status, http.Header(h))
			return nil
		},
	})
	attempt := outbound.Attempt{Token: o.token, Number: o.attempt, Body: o.body, Pays: o.policy.PaymentName()}
	if !o.isKeyless() {
		attempt.Key = o.id.Key
	}
	return outbound.Request(ctx, o.cfg.Settings, o.req, attempt)
}

// response is the upstream's response without its body.
type response struct {
	status  int
	header  http.Header // for the client
	outcome protect.Outcome
	reason  string // why the outcome is unknown
	store   bool   // the response is stored if the operation was executed
	repeats bool   // it is a redirect that asks the client to repeat the request at another URL
	// retention is the retention_by_status of the response. 0 means the route's retention. It is 0 if the service
	// reported the outcome, because the status then has no meaning.
	retention time.Duration
	mark      string // onced.OutcomeExecuted, onced.OutcomeDeclined, or "" if the status decides

	// meaning is the HTTP status that tells a client the same as the response. It differs from status only for gRPC.
	meaning   int
	throttled bool // it is a 429, and so was the response to its lookup
	replaced  bool // the response to a gRPC call had no status, so header has one from the gateway
}

// receive handles the upstream's response. It reads the body into memory if it fits in a record, and
// otherwise streams it.
func (o *operation) receive(ctx context.Context, resp *http.Response, timeout *timeout) {
	if resp.StatusCode < 200 || resp.StatusCode > 599 {
		o.finishUnknown(fmt.Errorf("invalid HTTP status %d from the upstream", resp.StatusCode))
		return
	}
	r := o.classify(resp)
	o.watchCookie(r.header)
	if r.outcome == protect.Unknown {
		o.logUnknown(r.reason)
	}
	if o.misleadsSender(r) {
		o.finish(r, nil, false)
		return
	}
	isDoubted := o.doubt(r, resp.Header)
	if isEventStream(resp) {
		o.stream(ctx, resp, timeout, r, nil, false)
		return
	}
	var body []byte
	if resp.ContentLength <= o.policy.MaxResponse {
		var err error
		if body, err = o.readResult(resp, resp.Body, timeout); err != nil {
			o.finishUnknown(brokenBy(ctx, err))
			return
		}
	}
	if resp.ContentLength > o.policy.MaxResponse || int64(len(body)) > o.policy.MaxResponse {
		o.stream(ctx, resp, timeout, r, body, true)
		return
	}
	if isDoubted && o.confirm(r) { // after the body, because the service may handle one request at a time
		return
	}
	o.finish(r, body, !outbound.MayBeTruncated(o.log, resp, body))
}

// classify returns what the status and the headers of a response say about the operation.
func (o *operation) classify(resp *http.Response) *response {
	r := &response{status: resp.StatusCode, meaning: resp.StatusCode, header: outbound.ClientHeader(resp.Header), mark: protect.ReportedMark(resp.Header)}
	r.outcome, r.store = o.policy.Outcome(resp.StatusCode, resp.Header)
	o.noteInnerRefusal(resp)
	if _, reported := protect.ReportedOutcome(resp.Header); !reported {
		r.retention = o.policy.RetentionFor(r.status)
	}
	if r.repeats = r.outcome == protect.NotExecuted && protect.IsRedirect(r.status); r.repeats {
		if o.policy.StoresClass(r.status) && !o.keepsKey(r.header.Get("Location")) {
			r.outcome, r.store = protect.Executed, true
		}
		if o.policy.HasOncePer() || o.policy.HasPays() {
			o.followGuard(r)
		}
	}
	if r.outcome == protect.Unknown {
		r.reason = protect.UnknownReason("the service", r.status, resp.Header)
	}
	o.acknowledge(r)
	return r
}

func isEventStream(resp *http.Response) bool {
	return resp.ContentLength < 0 && coding.IsEventStream(resp.Header)
}

// keepsKey reports whether a client that follows a redirect to location uses the same record. Only then must
// the key be released. With scope: route, the other URL can have a different record. In this case, the
// redirect is stored as the operation's response, so that a retry does not run the operation here.
//
// The host of location does not matter, because a proxy may have changed the Host header of this request.
func (o *operation) keepsKey(location string) bool {
	match, target := o.matchLocation(location)
	if target == nil {
		return false
	}
	if match.Policy.Protected() {
		return match.HasScope(o.id.Scope)
	}
	if target.Host == "" || strings.EqualFold(target.Host, o.req.Host) {
		o.log.Warn("gateway: the upstream redirects a protected request to a path that no route protects; each retry can run the operation again", "route", o.policy.Match)
	}
	return true
}

// matchLocation returns the route and the URL of the request that follows a redirect. The URL is nil if the gateway would
// refuse that request.
func (o *operation) matchLocation(location string) (routes.Match, *url.URL) {
	target, err := o.req.URL.Parse(location)
	if err != nil {
		return routes.Match{}, nil
	}
	next := o.req.WithContext(o.req.Context())
	next.URL = target
	match, err := o.cfg.Match(next)
	if err != nil {
		return routes.Match{}, nil
	}
	return match, target
}

// ending returns how the operation ended, according to the response. The stored response includes the body
// only if complete is set. unstored is a response that the record does not keep, but that another request needs: the
// client of an asynchronous operation fetches it later, and equal requests without a key share it. ending also informs the
// route's breaker.
func (o *operation) ending(r *response, body []byte, complete bool) (e protect.Ending, unstored *onced.Response) {
	o.circuit.End(r.breakerResult())
	isAwaited := !o.async && !o.client.detached // Otherwise, the end of the handler cancels the context.
	if o.delayed && isAwaited && o.req.Context().Err() != nil {
		o.circuit.Abandon()
	}
	e = protect.Ending{Outcome: r.outcome, Reason: r.reason, Retention: r.retention}
	if r.outcome == protect.Executed && (!r.store || o.policy.OmitsResponse && !r.repeats) {
		e.Response = outbound.Marked(&onced.Response{Status: r.status, BodyOmitted: true}, r.mark)
		return e, nil
	}
	stored := &onced.Response{Status: r.status, Headers: outbound.StoredHeader(o.policy, r.header), BodyOmitted: !complete}
	if complete {
		stored.Body = body
	}
	if o.policy.OmitsResponse {
		stored = protect.BareRedirect(stored)
	}
	switch {
	case r.outcome == protect.Executed:
		e.Response = outbound.Marked(stored, r.mark)
	case r.outcome == protect.NotExecuted && protect.IsRedirect(r.status):
		e.Redirect = stored
	}
	isShared := o.isKeyless() && !stored.BodyOmitted && !o.policy.OmitsResponse && !protect.Misleads(r.meaning, r.outcome, false)
	if r.outcome == protect.NotExecuted && o.async || r.outcome == protect.Unknown && isShared {
		unstored = stored
	}
	return e, unstored
}

// finish records how the operation ended and then sends the response.
func (o *operation) finish(r *response, body []byte, complete bool) {
	e, unstored := o.ending(r, body, complete)
	switch result := o.settle(e, unstored); {
	case result.Other != nil:
		o.replay(*result.Other)
	case !o.withholds(r, e, result):
		o.observe(endOutcome(r.outcome), r.status)
		o.client.mark(r.status, r.header, false, result.Expires)
		if e.Response != nil && !e.Response.BodyOmitted && !result.Shortened { // A retry can get it again.
			o.client.allowCut(&o.holds.result)
		}
		o.client.send(r.status, r.header, body)
	}
}

// withholds reports whether the client must not receive a response, and sends outcome_unknown in that case. result is
// that of settle for e.
func (o *operation) withholds(r *response, e protect.Ending, result protect.Result) bool {
	switch {
	case (e.Response != nil || e.Redirect != nil) && !result.Recorded:
		o.sendUnknown(true)
	case r.throttled: // The client needs the rate limiter's Retry-After.
		return false
	case protect.Misleads(r.meaning, r.outcome, o.attempt > 1 && o.policy.OnLapse == onced.Retry):
		o.sendUnknown(o.mayBeSettled(result))
	default:
		return false
	}
	return true
}

func endOutcome(o protect.Outcome) Outcome {
	switch o {
	case protect.NotExecuted:
		return Released
	case protect.Unknown:
		return Unknown
	}
	return Executed
}

// finishNotSent releases the key of an operation that the upstream did not process.
func (o *operation) finishNotSent(err error) {
	o.log.Warn("gateway: the request was not sent to the upstream", "error", err)
	problem := onced.Problemf(onced.CodeUpstreamUnavailable, "the service behind the gateway cannot be reached; nothing was started")
	if errors.Is(err, upstream.ErrNeedsHTTP2) {
		problem.Detail = upstream.ErrNeedsHTTP2.Error() + "; nothing was started"
	}
	errors.As(err, &problem) // if the reservation could not be confirmed
	problem = retryAfter(problem, time.Second)
	var released *onced.Response
	if o.async {
		status, h, body := o.policy.Contract.Render(contract.Error{Problem: problem})
		released = &onced.Response{Status: status, Headers: outbound.StoredHeader(o.policy, h), Body: body}
	}
	switch result := o.settle(protect.Ending{Outcome: protect.NotExecuted}, released); {
	case result.Other != nil:
		o.replay(*result.Other)
	case result.Refusal != nil:
		o.refuse(result.Refusal)
	default:
		o.refuse(problem)
	}
}

// finishUnknown records that the operation may have happened.
func (o *operation) finishUnknown(err error) {
	o.logUnknown(err.Error())
	result := o.settle(protect.Ending{Outcome: protect.Unknown, Reason: err.Error()}, nil)
	if result.Other != nil {
		o.replay(*result.Other)
		return
	}
	o.sendUnknown(o.mayBeSettled(result))
}

// mayBeSettled reports whether an unknown outcome may soon be settled automatically. result is that of settle.
func (o *operation) mayBeSettled(result protect.Result) bool {
	return !result.Recorded || o.policy.CanProbe() || o.policy.HasPays() || o.policy.OnLapse == onced.Retry
}

// sendUnknown responds to the first request of an operation whose outcome is unknown or not recorded.
// settles reports whether the outcome may soon be settled automatically.
func (o *operation) sendUnknown(settles bool) { o.sendTimeout(Unknown, settles) }

// sendTimeout is sendUnknown with the outcome for the Event.
func (o *operation) sendTimeout(outcome Outcome, settles bool) {
	p, left := &onced.Problem{Code: onced.CodeOutcomeUnknown}, time.Duration(0)
	if settles {
		left = time.Minute
	}
	p.AdviseUnknown(0, left)
	e := contract.Error{Problem: p, Status: http.StatusGatewayTimeout}
	o.observe(outcome, o.policy.Contract.Status(e))
	o.client.sendMarkedError(e, false, 0)
}

// settle records how the operation ended. If this takes longer than the request timeout, settle returns the
// zero Result and keeps trying in the background, until the Keeper accepts or refuses the outcome or a
// shutdown gives up. The lease is renewed until then. See ending for unstored.
func (o *operation) settle(e protect.Ending, unstored *onced.Response) protect.Result {
	defer o.share(e.Outcome, unstored)
	o.settled, o.reason = true, e.Reason
	o.upstreamTrace.End()
	if e.Outcome == protect.Unknown {
		o.circuit.End(breaker.Failed) // unless a complete response has said more
	}
	o.reservation.End(e)
	if e.Outcome == protect.Unknown && o.policy.HasLookup() {
		o.g.resolver.Add(o.id, o.token, o.req)
	}
	ctx, recorded := o.background(), make(chan protect.Result, 1)
	o.g.running.add()
	go func() {
		defer o.g.running.done()
		defer o.reservation.StopRenewing()
		if unstored != nil && e.Outcome == protect.NotExecuted {
			o.storeReleased(unstored)
		}
		result, ok := o.reservation.Record(ctx)
		if !ok {
			o.log.Error("gateway: shutting down before the outcome of an operation was recorded", "outcome", string(endOutcome(e.Outcome)), o.consoleLink())
		}
		recorded <- result
	}()
	select {
	case result := <-recorded:
		return result
	case <-time.After(o.g.RequestTimeout):
		o.log.Warn("gateway: the outcome of the operation is not recorded yet; still trying", "outcome", string(endOutcome(e.Outcome)), o.consoleLink())
		o.keepResultUntil(recorded)
		return protect.Result{}
	}
}

// errTimeout is the cause of a context that ended because of the route's timeout.
var errTimeout = errors.New("the service did not respond within the route's timeout")

// timeout cancels a context when the upstream has used up its time. It pauses while the gateway writes to
// the client, so that a slow client does not make the outcome unknown.
type timeout struct {
	timer   *time.Timer
	resumed time.Time
	left    time.Duration
	cancel  context.CancelCauseFunc
}

func newTimeout(parent context.Context, d time.Duration) (context.Context, *timeout) {
	ctx, cancel := context.WithCancelCause(parent)
	return ctx, &timeout{timer: time.AfterFunc(d, func() { cancel(errTimeout) }), resumed: time.Now(), left: d, cancel: cancel}
}

// end closes the response, which can be nil, and cancels the context.
func (t *timeout) end(resp *http.Response) {
	if resp != nil {
		resp.Body.Close()
	}
	t.timer.Stop()
	t.cancel(context.Canceled)
}

func (t *timeout) pause() {
	t.timer.Stop()
	t.left -= time.Since(t.resumed)
}

func (t *timeout) resume() {
	t.resumed = time.Now()
	t.timer.Reset(max(t.left, 0))
}

// shorten takes d off a running timeout.
func (t *timeout) shorten(d time.Duration) {
	t.pause()
	t.left -= d
	t.resume()
}

// This part keeps a response that arrives after the route's timeout, on routes where only an operator could settle the key
// otherwise. For the cluster, the attempt simply runs longer: it was reserved with that time, its lease is renewed, and its
// outcome becomes unknown only when the gateway disconnects from the service.

// arrival is the head of the upstream's response, or the error of forward.
type arrival struct {
	resp *http.Response
	err  error
}

// awaitResponse forwards the request, and concludes the operation. If no headers have arrived at the route's timeout, it responds
// with 504 instead, and listens on in the background. timeout includes the time for that.
func (o *operation) awaitResponse(ctx context.Context, out *http.Request, timeout *timeout) {
	var sent atomic.Bool
	arrived := make(chan arrival, 1)
	go func() { arrived <- o.forward(out, &sent) }()
	select {
	case a := <-arrived:
		timeout.shorten(o.policy.Listens)
		o.conclude(ctx, a, timeout)
		return
	case <-time.After(o.policy.Timeout):
	}

	listeners := &o.cfg.limiters[o.policy.Match].listeners
	if !sent.Load() || o.g.closing.Err() != nil || !listeners.acquire("") {
		timeout.cancel(errTimeout)
		o.conclude(ctx, <-arrived, timeout)
		return
	}
	o.freeSlot() // After a hang, listeners must not keep new keys from a service that is back.
	o.continueAlone(func(late *operation) {
		defer listeners.release("")
		stop := context.AfterFunc(o.g.closing, func() { timeout.cancel(errTimeout) })
		defer stop()
		late.conclude(ctx, <-arrived, timeout)
	})
	o.reason = errTimeout.Error()
	o.sendTimeout(Late, true)
}

// continueAlone calls work in the background, with a copy of the operation that has no client. The copy takes over the
// reservation, and all that release frees.
func (o *operation) continueAlone(work func(*operation)) {
	alone := *o
	alone.client = newResponder(nil, o.req, o.cfg, o.policy.Contract)
	alone.client.detached, alone.client.err = true, errDetached
	o.admitted, o.circuit, o.lock, o.holds = false, nil, nil, holds{}
	o.settled = true
	o.g.running.add()
	go func() {
		defer o.g.running.done()
		defer alone.release()
		defer func() { alone.logPanic(recover()) }()
		work(&alone)
	}()
}

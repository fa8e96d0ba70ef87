package gateway

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/contract"
	"github.com/onced/onced/gateway/internal/admission"
	"github.com/onced/onced/gateway/internal/breaker"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/tracehook"
)

// operation is a protected request. It belongs to the goroutine of its handler. If the client receives 202,
// it belongs to the goroutine that runs it.
type operation struct {
	g       *Gateway
	cfg     *activeConfig
	policy  *routes.Policy
	match   routes.Match
	req     *http.Request
	client  *responder
	log     *slog.Logger
	started time.Time

	caller      routes.Caller
	authorized  time.Time // when the gateway began to check the caller
	id          onced.ID
	fingerprint string
	body        []byte // as sent
	prefer      preference
	wait        time.Duration // how long a duplicate waits for the running operation

	reservation *protect.Operation
	order       *lookup.Order          // nil without pays
	lock        *admission.KeylessLock // nil if the client has sent a key
	token       onced.Token            // 0 until the key is reserved
	attempt     uint32
	settled     bool        // settle was called, or a copy will call it
	async       bool        // the operation runs in its own goroutine, which releases its resources
	differs     bool        // see Event.Differs
	probe       ProbeResult // "" if there was no lookup
	code        onced.Code  // of the error that the client receives; "" = none
	reason      string      // of that error, or why the outcome is unknown; "" = none

	blobUnreachable bool // the stored response is in a store that fails now

	circuit  *breaker.Attempt // nil without a breaker
	delayed  bool             // the request has waited for the breaker
	admitted bool             // the operation counts toward max_concurrent
	holds    holds

	upstreamTrace outbound.Trace // settle ends it, so that it includes the body of the response
}

func (g *Gateway) newOperation(w http.ResponseWriter, r *http.Request, cfg *activeConfig, match routes.Match) *operation {
	return &operation{
		g: g, cfg: cfg, policy: match.Policy, match: match, req: r, client: newResponder(w, r, cfg, match.Contract()),
		log: g.Logger.With("request_id", outbound.RequestIDOf(r)), started: time.Now(),
	}
}

// protect reserves the key of a request, runs the operation or replays it, and responds.
func (g *Gateway) protect(w http.ResponseWriter, r *http.Request, cfg *activeConfig, match routes.Match) {
	if g.Tracer != nil {
		trace := g.Tracer.Start(r.Header)
		r = r.WithContext(tracehook.With(r.Context(), trace))
		defer trace.End(tracehook.Result{Route: match.Policy.Match, Outcome: "aborted"}) // unless an Event has ended it
	}
	o := g.newOperation(w, r, cfg, match)
	if !g.running.start() {
		o.refuse(onced.Problemf(onced.CodeUnavailable, "the gateway is shutting down; nothing was started"))
		return
	}
	running := true
	defer func() {
		if !o.async {
			o.release()
		}
		if running {
			g.running.done()
		}
	}()
	switch err := o.identify(w); {
	case errors.Is(err, errUnprotected):
		running = false // a shutdown does not wait for an unprotected request
		g.running.done()
		o.passOn(w)
		return
	case err != nil:
		o.refuse(err)
		return
	case o.isKeyless() && o.joinEqual():
		return
	}
	granted, err := o.load(func() (onced.ReserveResult, int, error) {
		granted, err := o.admitAcrossIssuers()
		return granted, intake.ResponseSize(granted.Record.Response), err // Only a replay has a response.
	})
	if err == nil && !granted.Replayed {
		err = o.checkOtherCookies()
	}
	if err != nil || granted.Replayed {
		err = cmp.Or(o.mayLearn(err), err)
	}
	switch {
	case errors.Is(err, protect.ErrRouteRefused) && !bytes.Equal(g.config.Load().secret, cfg.secret):
		o.startOver(w)
	case o.prefer.async && onced.CodeOf(err) == onced.CodeRequestInProgress && !o.onlyAsks(err):
		o.accept(false)
	case err != nil:
		o.refuse(err)
	case granted.Replayed:
		o.noteDifference(granted.Record)
		o.replay(granted.Record)
	default:
		o.token, o.attempt = granted.Record.Token, granted.Record.Attempt
		o.log = o.recordLog(granted.Record)
		o.reservation.Log = o.log
		o.detectRetry()
		o.start()
	}
}

// passOn forwards a request whose body has been read without protection.
func (o *operation) passOn(w http.ResponseWriter) {
	o.restoreBody()
	o.g.pass(w, o.req, o.cfg, o.match)
}

// startOver handles a request again that arrived before the gateway had chosen its secret. Nothing was reserved for it.
func (o *operation) startOver(w http.ResponseWriter) {
	o.restoreBody()
	o.release()
	o.g.ServeHTTP(w, o.req)
}

func (o *operation) restoreBody() {
	if o.req.Body = http.NoBody; len(o.body) > 0 {
		o.req.Body = io.NopCloser(bytes.NewReader(o.body))
	}
	o.req.Header.Del("Expect") // the client has sent the body
}

// release frees the operation's slot, its lock, and the memory of its bodies.
func (o *operation) release() {
	if o.token != 0 && !o.settled { // after a panic, the renewals must end
		o.reservation.StopRenewing()
	}
	if o.client.err == intake.ErrNoMemory && o.g.logLimit.due(o.policy.Match, "slow client") {
		o.log.Warn("gateway: disconnected a slow client, because other requests wait for its memory; it can retry with the same key")
	}
	o.leave()
	o.lock.Unlock(o.g.background, nil)
	o.holds.body.Release()
	o.releaseResult()
	o.holds.replay.Release()
}

// recordLog returns a logger that identifies a record.
func (o *operation) recordLog(rec onced.Record) *slog.Logger {
	return protect.WithRecord(o.log, o.id, rec)
}

// logUnknown logs that the operation may have happened.
func (o *operation) logUnknown(reason string) {
	o.log.Warn("gateway: the outcome of the operation is unknown", "route", o.policy.Match, "reason", reason, o.consoleLink())
}

// consoleLink returns a log attribute with the address of the key in the web console, or none without a console.
func (o *operation) consoleLink() slog.Attr { return protect.ConsoleLink(o.g.Console, o.id) }

// logLeaseEnd logs that the running operation has lost its reservation, or is about to.
func (o *operation) logLeaseEnd(err error, lost bool) {
	if lost {
		o.log.Warn("gateway: the reservation was lost while its operation runs", "error", err)
		return
	}
	o.log.Error("gateway: the lease is about to end and cannot be renewed; the operation continues, and its response counts unless another attempt takes over", "error", err)
}

// refuse responds with an error. An error that is not a Problem becomes unavailable.
func (o *operation) refuse(err error) {
	if err == intake.ErrNoMemory {
		o.g.Meter.Overloaded(o.policy.Match, "memory")
	}
	p := onced.AsProblem(err)
	if p.Code == onced.CodeUnavailable && p.RetryAfter == 0 {
		p = retryAfter(p, time.Second)
	}
	o.code, o.reason = p.Code, p.Detail
	if p.Record != nil && p.Record.UnknownReason != "" {
		o.reason = p.Record.UnknownReason
	}
	if o.relayRefusal(err) {
		return
	}
	o.noteRefusal(p)
	e := contract.Error{Problem: p}
	if denial, ok := errors.AsType[*lookup.Denial](err); ok {
		e.Status, o.client.challenge = denial.Status, denial.Challenge
	}
	o.observe(errorOutcome(p.Code), o.policy.Contract.Status(e))
	o.client.sendError(e)
}

// retryAfter returns err as a Problem with the given RetryAfter.
func retryAfter(err error, after time.Duration) *onced.Problem {
	p := *onced.AsProblem(err)
	p.RetryAfter = after
	return &p
}

// observe reports the outcome, and the status of the response, to the observer and to the log. The log line also
// explains an error: its code and its key_digest lead to the lines about the request that holds the key.
func (o *operation) observe(outcome Outcome, status int) {
	duration := time.Since(o.started)
	o.g.Observe(Event{
		Request: o.req, Key: o.id.Key, Route: o.policy.Match, Outcome: outcome, Status: status, Reason: o.reason, Duration: duration, Probe: o.probe,
		Differs: o.differs,
	})
	if !o.log.Enabled(o.req.Context(), slog.LevelDebug) {
		return
	}
	attrs := []any{"route", o.policy.Match, "outcome", string(outcome), "duration", duration}
	if o.code != "" {
		attrs = append(attrs, "code", string(o.code))
		if o.id.Key != "" {
			attrs = append(attrs, o.consoleLink())
		}
	}
	if o.token == 0 && o.id.Key != "" { // otherwise, the logger has these attributes
		attrs = append(attrs, "tenant", o.id.Tenant, "key_digest", o.id.Digest())
	}
	o.log.Debug("gateway: request", attrs...)
}

// The gateway stores internal records in the table, where all gateways can read them. They belong to the
// tenant of their operation, have a separate scope, and expire:
//
//   - released: the response of an asynchronous operation that was not executed, so that its key is unused.
//   - lookup and recent, which package lookup stores.
//   - keyless, which the package of that name stores.
//   - redirects, which package protect stores.
//
// They never determine whether an operation runs. Only the operation's own record does. The notes of
// accountchanges.go and of package issuers differ: they have their own tenant, and lead to the records that prevent an operation.
const (
	releasedRetention  = 10 * time.Minute
	releasedRetryPause = 100 * time.Millisecond
)

// internalID returns the ID of an internal record about the operation.
func (o *operation) internalID(kind string) onced.ID { return stored.NoteID(kind, o.id) }

// storeReleased stores the response of an operation that was not executed, so that the client can fetch it
// after the operation's record is gone. It must be called before the key is released.
func (o *operation) storeReleased(response *onced.Response) {
	id := o.internalID(stored.ReleasedNote)
	id.Key += onced.Key(fmt.Sprintf(".%016d", uint64(o.token))) // sorted by attempt
	for {
		ctx, cancel := context.WithTimeout(o.background(), o.g.RequestTimeout)
		err := protect.StoreInternal(ctx, o.g.Internal, id, releasedRetention, response)
		cancel()
		if onced.CodeOf(err) != onced.CodeUnavailable {
			if err != nil {
				o.log.Warn("gateway: the response of an operation that released its key is not kept", "error", err)
			}
			return
		}
		select {
		case <-o.g.background.Done():
			return
		case <-time.After(releasedRetryPause):
		}
	}
}

// releasedResponse returns the record with the latest response from storeReleased. It returns key_not_found
// if there is none.
func (o *operation) releasedResponse(ctx context.Context) (onced.Record, error) {
	scope := protect.InternalScope
	for _, prefix := range stored.ReleasedPrefixes(o.id) {
		page, err := o.g.Internal.List(ctx, onced.ListRequest{
			Tenant: o.id.Tenant, Scope: &scope, State: onced.StateCompleted, Prefix: prefix, Limit: onced.MaxListLimit,
		})
		if err != nil {
			return onced.Record{}, err
		}
		if len(page.Records) > 0 {
			return o.g.Internal.Get(ctx, onced.GetRequest{ID: page.Records[len(page.Records)-1].ID})
		}
	}
	return onced.Record{}, onced.Problemf(onced.CodeKeyNotFound, "no operation has this key: the key was never used, its operation was not executed, or the record has expired; to run it, send the original request with the same key")
}

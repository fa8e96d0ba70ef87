package gateway

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/grpcwire"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/reports"
)

const (
	// patience is how long an observed request waits for each of its two calls to the cluster. A slower call continues in
	// the background.
	patience = 100 * time.Millisecond
	// orderPatience is how long an observed payment waits for the lookup of its order.
	orderPatience = time.Second
	// maxObservations limits the goroutines that record observed requests, and with them the memory while the cluster hangs.
	maxObservations = 4096
)

// observer contains what the observations of a gateway share. The zero value is ready to use.
type observer struct {
	slow atomic.Bool // the cluster has taken too long, and has not responded in time since

	mu      sync.Mutex
	running int
	byID    map[onced.ID][]*observation
}

// start counts a recording goroutine. It returns false if there are too many, or if a shutdown has begun.
func (s *observer) start(operations *runningOperations) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running == maxObservations || !operations.start() {
		return false
	}
	s.running++
	return true
}

// done must be called once after each start that returned true.
func (s *observer) done(operations *runningOperations) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running--
	operations.done()
}

// await waits until done is closed, for at most patience. While the cluster is slow or down, it does not wait at all.
func (s *observer) await(done <-chan struct{}) {
	if s.slow.Load() {
		return
	}
	timer := time.NewTimer(patience)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
		s.slow.Store(true)
	}
}

// responded notes how long the cluster took to decide a reserve.
func (s *observer) responded(took time.Duration) { s.slow.Store(took >= patience) }

// join makes an observation known to others with the same key, until the caller calls leave.
func (s *observer) join(ob *observation) (leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byID == nil {
		s.byID = map[onced.ID][]*observation{}
	}
	id := ob.op.id
	s.byID[id] = append(s.byID[id], ob)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.byID[id] = slices.DeleteFunc(s.byID[id], func(other *observation) bool { return other == ob }); len(s.byID[id]) == 0 {
			delete(s.byID, id)
		}
	}
}

// duplicatesOf returns the other observations with the same key and fingerprint.
func (s *observer) duplicatesOf(ob *observation) []*observation {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.byID[ob.op.id]), func(other *observation) bool {
		return other == ob || other.op.fingerprint != ob.op.fingerprint
	})
}

// observation is a request of a route with mode: observe. The handler forwards it like an unprotected request, and copies
// the bodies on their way. When the request's body is complete, a separate goroutine records the
// operation. The handler waits for that goroutine only briefly, see observer.await.
type observation struct {
	op *operation // belongs to the recording goroutine
	// keyHidden means that a lookup by key cannot find the operation; see forbidLookups. It belongs to the same goroutine.
	keyHidden bool

	body     *copiedBody   // of the request; nil if it is not copied
	copyErr  error         // why there is no copy of the request's body; immutable once copied is closed
	copied   chan struct{} // closed when the request's body has ended
	begun    chan struct{} // closed when the recording goroutine has started
	asked    chan struct{} // closed when the order of a payment has been looked up, or never will be
	reserved chan struct{} // closed when the reserve has ended
	recorded chan struct{} // closed when the client need not wait any longer

	exchange exchange      // immutable once ended is closed
	ended    chan struct{} // closed when the exchange with the upstream has ended
}

// observe forwards a request unchanged, and counts what would have happened if its route protected it.
func (g *Gateway) observe(w http.ResponseWriter, r *http.Request, cfg *activeConfig, match routes.Match) {
	if !g.enterUnprotected(w, r, cfg, match) {
		return
	}
	defer g.leaveUnprotected()
	if match.Ambiguous != nil || !match.Protects(r.Header) {
		g.forward(w, r, cfg, cfg.proxy)
		return
	}
	ob := &observation{
		op: &operation{
			g: g, cfg: cfg, policy: match.Policy, match: match, req: r.WithContext(context.WithoutCancel(r.Context())),
			client: &responder{}, log: g.Logger.With("request_id", outbound.RequestIDOf(r), "mode", "observe"), started: time.Now(),
		},
		copied: make(chan struct{}), begun: make(chan struct{}), reserved: make(chan struct{}),
		asked: make(chan struct{}), recorded: make(chan struct{}), ended: make(chan struct{}),
	}
	ob.forward(w, r)
}

// count counts the request. It is called at most once.
func (ob *observation) count(result reports.ObservedResult) {
	ob.op.g.counts.observed(ob.op.policy.Match, result)
	if result == reports.ObservedUnrecorded {
		ob.warnUnrecorded()
	}
}

// warnUnrecorded tells the operator how to protect the retries of requests that the cluster does not know.
func (ob *observation) warnUnrecorded() {
	o := ob.op
	cure := "run onced gap start " + o.cfg.digests[o.policy]
	findsKey := o.policy.CanProbe() && !ob.keyHidden
	if !findsKey && !o.policy.HasPays() {
		cure += ", and import their keys, because no lookup can find them"
	} else {
		cure += ", and check whether it also needs an import"
	}
	if o.g.logLimit.due(o.policy.Match, cure) {
		o.g.Logger.Warn("gateway: observed requests ran without a record, so their retries can run again: "+
			"before you protect the route, "+cure+"; see docs/rollout.md#sell-without-a-majority", "route", o.policy.Match)
	}
}

// begin starts to record the operation, and waits for the reserve.
func (ob *observation) begin(body []byte) {
	g := ob.op.g
	if !g.observer.start(&g.running) {
		ob.count(reports.ObservedUnrecorded)
		return
	}
	close(ob.begun)
	go func() {
		defer g.observer.done(&g.running)
		defer func() {
			if p := recover(); p != nil {
				ob.op.log.Error("gateway: recording an operation ended in a panic", "panic", p, "stack", string(debug.Stack()))
			}
		}()
		ob.record(body)
	}()
	if ob.op.policy.HasPays() { // The lookup must not find this payment.
		select {
		case <-ob.asked:
		case <-time.After(orderPatience):
		}
	}
	g.observer.await(ob.reserved)
}

// record reserves the key as a protected request does. Then it stores the outcome of a first request, or watches the key
// of a duplicate.
func (ob *observation) record(body []byte) {
	o := ob.op
	defer o.release()
	o.req.Body = io.NopCloser(bytes.NewReader(body))
	err := o.identify(nil)
	if o.order != nil {
		answer := o.order.Ask(o.req.Context(), o.reservation, onced.Question{Within: orderPatience})
		o.noteDenial(answer.Denial)
	}
	close(ob.asked)
	if errors.Is(err, errUnprotected) {
		close(ob.reserved)
		close(ob.recorded)
		return
	}
	var granted onced.ReserveResult
	if err == nil {
		ob.forbidLookups()
		defer o.g.observer.join(ob)()
		granted, err = ob.reserve()
	}
	ob.count(ob.result(granted, err))
	close(ob.reserved)
	if ob.holdsKey() {
		ob.store()
		close(ob.recorded)
		return
	}
	close(ob.recorded)
	switch onced.CodeOf(err) {
	case onced.CodeRequestInProgress, onced.CodeOutcomeUnknown, onced.CodeConflict:
		ob.watch()
	}
}

// keyNotSent ends the Request of a record whose key the service has not received as a lookup would send it.
const keyNotSent = " (the service did not receive this key)"

// forbidLookups prevents lookups that could not find the operation. An observed request keeps its headers, so the service
// does not receive a {key} that is quoted or comes from key_from. Its "not found" would let the operation run again after
// the switch. A gateway looks up only records whose Request is a target.
func (ob *observation) forbidLookups() {
	o := ob.op
	ob.keyHidden = o.req.Header.Get(onced.KeyHeader) != string(o.id.Key) && !o.policy.LooksUpParts()
	if ob.keyHidden {
		r := &o.reservation.Request
		r.Request = r.Request[:min(len(r.Request), onced.MaxRequestLine-len(keyNotSent))] + keyNotSent
	}
}

// reserve reserves the key without waiting for another request, and without a lookup.
func (ob *observation) reserve() (onced.ReserveResult, error) {
	o, start := ob.op, time.Now()
	o.reservation.State = protect.State{}
	granted, err := o.reservation.Reserve(o.req.Context(), 0)
	if onced.CodeOf(err) != onced.CodeUnavailable {
		o.g.observer.responded(time.Since(start))
	}
	return granted, err
}

// holdsKey reports whether the reserve was granted. Even a grant that came too late to start a protected operation counts,
// because this one runs anyway.
func (ob *observation) holdsKey() bool {
	r := ob.op.reservation
	return r != nil && (r.State.Step == protect.Run || r.State.Step == protect.Release)
}

// result returns what would have happened to a protected request after this result of identify or reserve.
func (ob *observation) result(granted onced.ReserveResult, err error) reports.ObservedResult {
	result := reports.ResultOf(err)
	switch {
	case ob.holdsKey() && granted.Record.WouldRefuse != "":
		return reports.ObservedGuarded
	case ob.holdsKey():
		return reports.ObservedFirst
	case err == nil && granted.Replayed:
		return reports.ObservedReplayed
	case result != reports.ObservedUnrecorded:
		return result
	case ob.op.reservation == nil && onced.CodeOf(err) != onced.CodeUnavailable:
		return reports.ObservedRefused
	}
	ob.op.log.Debug("gateway: the key of an observed request is not recorded", "error", err)
	return reports.ObservedUnrecorded
}

// store keeps the reservation until the request has ended, and records its outcome. If the request was not executed, the
// outcome of one of this gateway's duplicates counts, so that the key is not unused even for a moment.
func (ob *observation) store() {
	o := ob.op
	o.reservation.StartRenewing(o.g.background)
	defer o.reservation.StopRenewing()
	o.noteIssuer()
	<-ob.ended
	o.bodyHold().Add(int64(len(ob.exchange.body)))
	e := ob.exchange.ending(o)
	for _, duplicate := range o.g.observer.duplicatesOf(ob) {
		if e.Outcome == protect.NotExecuted {
			<-duplicate.ended
			e = duplicate.exchange.ending(o)
		}
	}
	o.reservation.End(e)
	if _, ok := o.reservation.Record(o.g.background); !ok {
		o.log.Error("gateway: shutting down before the outcome of an operation was recorded", "outcome", string(endOutcome(e.Outcome)), o.consoleLink())
	}
}

// watchInterval is how often a duplicate reads a record that no running request holds.
const watchInterval = time.Second

// watch takes the key of a duplicate if its holder or a lookup releases it. They conclude that nothing has happened, but
// they do not know about the duplicate. It returns when the record is completed, the duplicate was not executed, or
// nobody can release the key any longer without having seen the duplicate's operation.
func (ob *observation) watch() {
	o := ob.op
	var deadline time.Time // zero while the duplicate runs
	for o.g.closing.Err() == nil {
		ctx, cancel := context.WithTimeout(o.g.closing, watchInterval+o.g.RequestTimeout)
		start := time.Now()
		rec, err := o.g.Keeper.Get(ctx, onced.GetRequest{ID: o.id, Wait: watchInterval})
		cancel()
		if deadline.IsZero() && isClosed(ob.ended) {
			if ob.exchange.ending(o).Outcome == protect.NotExecuted {
				return
			}
			deadline = time.Now().Add(o.policy.Timeout + o.policy.ProbeAfter + 4*o.g.RequestTimeout) // the last term is for a lookup
		}
		held := rec.State == onced.StateInProgress && rec.LeaseExpiresAt.Time().After(time.Now())
		switch {
		case onced.CodeOf(err) == onced.CodeKeyNotFound:
			if _, err = ob.reserve(); ob.holdsKey() {
				ob.store()
				return
			}
		case rec.State == onced.StateCompleted, rec.State == onced.StateUnknown && !o.policy.CanProbe():
			return
		}
		if !held && !deadline.IsZero() && time.Now().After(deadline) {
			return
		}
		if onced.CodeOf(err) != onced.CodeRequestInProgress {
			select {
			case <-time.After(watchInterval - time.Since(start)):
			case <-o.g.closing.Done():
			}
		}
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// forward passes the request to the upstream, and the response to the client.
func (ob *observation) forward(w http.ResponseWriter, r *http.Request) {
	o := ob.op
	proxy := *o.cfg.proxy
	proxy.Transport = ob
	defer ob.finish() // The proxy panics if the client has disconnected.
	switch {
	case r.ContentLength > o.policy.MaxRequest:
		ob.requestEnded(nil, errCopyTooLarge)
	case r.ContentLength == 0:
		ob.requestEnded(nil, nil)
	default:
		body := o.g.copyBody(r.Body, r.ContentLength, o.policy.MaxRequest, ob.requestEnded)
		defer body.end(io.ErrUnexpectedEOF)
		r.Body, ob.body = body, body
	}
	o.g.forward(w, r, o.cfg, &proxy)
}

// requestEnded receives the copy of the request's body. The upstream gets the end of the body when it returns.
func (ob *observation) requestEnded(body []byte, err error) {
	defer close(ob.copied)
	if ob.copyErr = err; err == nil {
		ob.begin(body)
	}
}

// finish ends the handler's part. It counts a request whose body was not copied, unless nothing was executed.
func (ob *observation) finish() {
	ob.end(exchange{unsent: true}) // if the proxy has not called RoundTrip
	<-ob.copied
	switch x := ob.exchange; {
	case ob.copyErr == errCopyTooLarge:
		ob.count(reports.ObservedRefused)
	case ob.copyErr == nil, x.unsent:
	case x.resp == nil:
		ob.count(reports.ObservedUnrecorded)
	default:
		if outcome, _ := ob.op.policy.Outcome(x.resp.StatusCode, x.resp.Header); outcome != protect.NotExecuted {
			ob.count(reports.ObservedUnrecorded)
		}
	}
}

// RoundTrip implements http.RoundTripper for the proxy.
func (ob *observation) RoundTrip(r *http.Request) (*http.Response, error) {
	o := ob.op
	if o.policy.HasPays() && ob.body != nil && !grpcwire.Is(r.Header) { // A unary call starts only with its message.
		r = r.WithContext(r.Context())
		if err := ob.readAhead(r); err != nil {
			return nil, err
		}
	}
	resp, err := o.g.upstream.RoundTrip(r)
	if err != nil {
		ob.end(exchange{err: exchangeError(r.Context(), err), unsent: errors.As(err, new(*upstream.NotSentError))})
		return nil, err
	}
	head := *resp
	head.Header = resp.Header.Clone() // the proxy changes them
	switch {
	case resp.StatusCode < http.StatusOK || resp.StatusCode > 599: // the body of a 101 is the connection itself
		ob.end(exchange{err: fmt.Errorf("the service responded with status %d", resp.StatusCode)})
	case grpcwire.Is(r.Header) && isCallResponse(resp):
		ob.copyCall(r.Context(), resp, &head)
	case resp.ContentLength == 0 || resp.Body == http.NoBody:
		ob.end(exchange{resp: &head, complete: true})
	default:
		resp.Body = o.g.copyBody(resp.Body, resp.ContentLength, o.policy.MaxResponse, func(body []byte, err error) {
			ob.end(copiedExchange(r.Context(), &head, body, err))
		})
	}
	return resp, nil
}

// readAhead reads the body of a payment while it is being copied, and puts it back. The order is then looked up before the
// service has the headers, which can be all that it needs to charge.
func (ob *observation) readAhead(r *http.Request) error {
	var ahead bytes.Buffer
	for ob.body.isCopying() {
		if _, err := io.CopyN(&ahead, r.Body, maxPiece); err == io.EOF {
			break
		} else if err != nil {
			return err
		}
	}
	r.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(&ahead, r.Body), r.Body}
	return nil
}

// copiedExchange returns the exchange whose response has ended with the copy and the error of a copiedBody.
func copiedExchange(ctx context.Context, head *http.Response, body []byte, err error) exchange {
	f := exchange{resp: head, body: body, complete: err == nil}
	if err != nil && err != errCopyTooLarge && err != errCopyNoMemory {
		f.err = exchangeError(ctx, err)
	}
	return f
}

// copyCall copies a gRPC response, which is complete only with its trailers.
func (ob *observation) copyCall(ctx context.Context, resp, head *http.Response) {
	scanned := &scannedBody{ReadCloser: resp.Body}
	resp.Body = ob.op.g.copyBody(scanned, -1, ob.op.policy.MaxResponse, func(body []byte, err error) {
		f := copiedExchange(ctx, head, body, err)
		if f.err == nil { // otherwise, the transport may still write them
			head.Trailer = resp.Trailer.Clone()
		}
		f.hasMessage, f.isStream = !scanned.message.Empty(), scanned.err == grpcwire.ErrStream
		if f.err == nil && (scanned.err != nil || f.hasMessage && !scanned.message.Complete()) {
			f.err = brokenBy(ctx, cmp.Or(scanned.err, io.ErrUnexpectedEOF))
		}
		ob.end(f)
	})
}

// scannedBody follows the messages in the body of a gRPC response. Unlike callResponse, it passes a stream.
type scannedBody struct {
	io.ReadCloser
	message grpcwire.Unary
	err     error // the first one of Scan
}

// Read implements io.Reader.
func (b *scannedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.err == nil {
		_, b.err = b.message.Scan(p[:n])
	}
	return n, err
}

var errClientLeft = errors.New("the client disconnected, so the gateway closed the connection to the service (mode: observe)")

// exchangeError explains why there is no complete response. ctx is that of the client's request.
func exchangeError(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return errClientLeft
	}
	return brokenBy(ctx, err)
}

// end hands the result to the recording goroutine, and waits until it is stored. Only the handler calls it, before the
// client has the end of the response. Only the first call has an effect.
func (ob *observation) end(f exchange) {
	if isClosed(ob.ended) {
		return
	}
	ob.exchange = f
	close(ob.ended)
	if f.resp != nil && !isClosed(ob.copied) { // the service has responded before it had the whole request
		select {
		case <-ob.copied:
		case <-time.After(patience):
		}
	}
	if isClosed(ob.begun) {
		ob.op.g.observer.await(ob.recorded)
	}
}

// exchange is the result of forwarding an observed request.
type exchange struct {
	resp     *http.Response // do not read its body
	body     []byte
	complete bool  // body is the whole body
	err      error // why there is no complete response
	unsent   bool  // the upstream has not processed the request

	hasMessage, isStream bool // the response to a gRPC call has at least one message, or at least two
}

// ending returns what a protected operation would record.
func (f exchange) ending(o *operation) protect.Ending {
	switch {
	case f.unsent:
		return protect.Ending{Outcome: protect.NotExecuted}
	case f.isStream:
		return serverStreamEnding()
	case f.err != nil:
		return protect.Ending{Outcome: protect.Unknown, Reason: f.err.Error()}
	case grpcwire.Is(o.req.Header):
		e, _ := o.ending(o.classifyCall(f.resp, f.hasMessage), f.body, f.complete)
		return e
	}
	e, _ := o.ending(o.classify(f.resp), f.body, f.complete && !outbound.MayBeTruncated(o.log, f.resp, f.body))
	return e
}

// Reasons why a copiedBody has no copy.
var (
	errCopyTooLarge = errors.New("the body exceeds its limit")
	errCopyNoMemory = errors.New("there is no memory left for the body")
)

// copiedBody keeps a copy of a body that is being read. The reader receives the same bytes and errors as without it.
type copiedBody struct {
	io.ReadCloser
	memory        intake.Hold // All copies count as one tenant.
	length, limit int64       // the length is -1 if it is unknown
	// ended is called once, before Read returns the last byte. err says why the body could not be copied.
	ended func(body []byte, err error)

	mu      sync.Mutex // the transport can still read a request's body when the handler ends
	read    int64
	data    []byte
	dropped error // why data is no longer kept
	done    bool
}

func (g *Gateway) copyBody(body io.ReadCloser, length, limit int64, ended func([]byte, error)) *copiedBody {
	memory := intake.Hold{Budget: &g.bodies}
	return &copiedBody{ReadCloser: body, memory: memory, length: length, limit: limit, ended: ended}
}

// Read implements io.Reader.
func (b *copiedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if complete := b.keep(p[:n]); complete || err == io.EOF {
		b.end(nil)
	} else if err != nil {
		b.end(err)
	}
	return n, err
}

// Close implements io.Closer.
func (b *copiedBody) Close() error {
	b.end(io.ErrUnexpectedEOF)
	return b.ReadCloser.Close()
}

// isCopying reports whether the body has neither ended nor exceeded a limit.
func (b *copiedBody) isCopying() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.done && b.dropped == nil
}

// keep copies a piece, and reports whether the body has reached its length.
func (b *copiedBody) keep(piece []byte) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch b.read += int64(len(piece)); {
	case b.done || b.dropped != nil:
	case max(b.read, b.length) > b.limit:
		b.drop(errCopyTooLarge)
	case !b.memory.TryAdd(int64(len(piece))):
		b.drop(errCopyNoMemory)
	default:
		b.data = append(b.data, piece...)
	}
	return b.read == b.length
}

// drop frees the copy. The caller holds mu.
func (b *copiedBody) drop(reason error) {
	b.memory.Release()
	b.data, b.dropped = nil, reason
}

// end calls ended, unless it has been called. err is nil if the body is complete.
func (b *copiedBody) end(err error) {
	b.mu.Lock()
	data, first := b.data, !b.done
	if err == nil {
		err = b.dropped
	}
	b.drop(nil)
	b.done = true
	b.mu.Unlock()
	if first {
		b.ended(data, err)
	}
}

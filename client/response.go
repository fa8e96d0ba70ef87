package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/textproto"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/internal/protect"
)

// recorder keeps the response of a handler in memory.
type recorder struct {
	header http.Header
	status int         // 0 = not set yet
	sent   http.Header // the headers at the time of WriteHeader
	body   bytes.Buffer
	size   int64 // of the whole body
	limit  int64 // how much of the body is kept; 0 = all

	mark string // set by finish, see protect.ReportedMark

	recovered   bool // the status was set during a panic, for example by middleware that recovers
	interrupted bool // such middleware tried to, but the handler had already begun its response
}

// Header implements http.ResponseWriter.
func (r *recorder) Header() http.Header { return r.header }

// WriteHeader implements http.ResponseWriter. It ignores informational responses.
func (r *recorder) WriteHeader(status int) {
	if status < 100 || status > 999 {
		panic("client: invalid status " + strconv.Itoa(status))
	}
	// A success counts too, because compressing middleware writes while a panic unwinds, and Gin then ignores the 500.
	if (r.status == 0 || status >= 300) && panicking() {
		begun := r.status != 0 && !r.recovered
		r.recovered, r.interrupted = true, r.interrupted || begun
	}
	if r.status == 0 && status >= 200 {
		r.status, r.sent = status, r.header.Clone()
	}
}

// Write implements http.ResponseWriter.
func (r *recorder) Write(b []byte) (int, error) {
	r.WriteHeader(http.StatusOK)
	if !bodyAllowed(r.status) {
		return 0, http.ErrBodyNotAllowed
	}
	if !r.recovered && coding.IsEventStream(r.sent) && panicking() { // Middleware reports a panic as the last event.
		r.interrupted = true
	}
	kept := b
	if r.size += int64(len(b)); r.limit > 0 && r.size > r.limit {
		kept = b[:r.limit-int64(r.body.Len())]
	}
	r.body.Write(kept)
	return len(b), nil
}

func bodyAllowed(status int) bool {
	return status >= 200 && status != http.StatusNoContent && status != http.StatusNotModified
}

// truncated reports whether the body is shorter than the handler announced. In this case, net/http would close the
// connection.
func (r *recorder) truncated(announced string) bool {
	length, err := strconv.ParseInt(announced, 10, 64)
	return err == nil && bodyAllowed(r.status) && r.size < length
}

// finish completes the headers, so that the first response and its replays have the same ones.
func (r *recorder) finish() {
	r.mark = protect.ReportedMark(r.sent)
	removeHopByHop(r.sent)
	delete(r.sent, "Content-Length")
	delete(r.sent, protect.OutcomeHeader)
	_, typed := r.sent["Content-Type"]
	if !typed && r.sent.Get("Content-Encoding") == "" && r.body.Len() > 0 {
		r.sent.Set("Content-Type", http.DetectContentType(r.body.Bytes()))
	}
}

var hopByHop = []string{"Connection", "Proxy-Connection", "Keep-Alive", "Te", "Trailer", "Transfer-Encoding",
	"Upgrade", "Proxy-Authenticate", "Proxy-Authorization"}

// removeHopByHop removes the headers that are only for one connection, and trailers.
func removeHopByHop(h http.Header) {
	for _, line := range h["Connection"] {
		for name := range strings.SplitSeq(line, ",") {
			h.Del(textproto.TrimString(name))
		}
	}
	for _, name := range hopByHop {
		delete(h, name)
	}
	maps.DeleteFunc(h, func(name string, _ []string) bool { return strings.HasPrefix(name, http.TrailerPrefix) })
}

// replayable reports whether a replay can include the header.
func (o *operation) replayable(name string) bool {
	return name != "Set-Cookie" && name != "Www-Authenticate" && name != "Date" ||
		slices.ContainsFunc(o.KeepHeaders, func(keep string) bool { return strings.EqualFold(keep, name) })
}

// storedResponse returns what is stored of a response. repeats means that it asks the client to repeat the request at
// another URL.
func (o *operation) storedResponse(r *recorder, repeats bool) *onced.Response {
	stored := &onced.Response{Status: r.status}
	for _, name := range slices.Sorted(maps.Keys(r.sent)) {
		for _, value := range r.sent[name] {
			if o.replayable(name) {
				stored.Headers = append(stored.Headers, onced.Header{Name: name, Value: strings.Clone(value)})
			}
		}
	}
	if o.keepsMarks && r.mark != "" || correctsStatus(r.mark, r.status) {
		stored.Headers = append(stored.Headers, onced.Header{Name: protect.OutcomeHeader, Value: r.mark})
	}
	switch {
	case o.OmitResponse && repeats:
		return protect.BareRedirect(stored)
	case o.OmitResponse:
		return protect.Omitted(stored)
	case r.size > o.MaxResponse:
		stored.BodyOmitted = true
	default:
		stored.Body = r.body.Bytes()
	}
	return stored
}

// replay sends the stored response of a completed record.
func (o *operation) replay(record onced.Record) {
	stored := record.Response
	switch {
	case stored == nil:
		o.fail(onced.Problemf(onced.CodeUnavailable, "the operation is completed, but its response could not be read"))
		return
	case stored.BodyOmitted || stored.Status < 200:
		o.setMarkers(true, record.ExpiresAt)
		if !stored.Declines() {
			passMark(o.w.Header(), http.StatusConflict, onced.OutcomeExecuted)
		}
		o.fail(onced.Problemf(onced.CodeResponseNotKept, "the operation is done (status %d), but its response was not kept; do not send the request again", stored.Status))
		return
	}
	h := http.Header{}
	for _, line := range stored.Headers {
		h.Add(line.Name, line.Value)
	}
	mark, _ := stored.Mark()
	delete(h, protect.OutcomeHeader)
	passMark(h, stored.Status, mark.Value)
	removeHopByHop(h)
	maps.DeleteFunc(h, func(name string, _ []string) bool { return !o.replayable(name) })
	o.setMarkers(true, record.ExpiresAt)
	o.send(stored.Status, h, coding.Readable(o.r.Header["Accept-Encoding"], stored.Status, h, stored.Body))
}

// send sends a complete response.
func (o *operation) send(status int, h http.Header, body []byte) {
	out := o.w.Header()
	maps.Copy(out, h)
	if _, typed := h["Content-Type"]; !typed {
		out["Content-Type"] = nil // prevents net/http from guessing it
	}
	if !bodyAllowed(status) {
		o.w.WriteHeader(status)
		return
	}
	out.Set("Content-Length", strconv.Itoa(len(body)))
	o.w.WriteHeader(status)
	_, _ = o.w.Write(body) // an error means that the client is gone
}

// setMarkers sets the headers that say whether the response is a replay and how long it is stored.
func (o *operation) setMarkers(replayed bool, expires onced.Instant) {
	h := o.w.Header()
	h.Set("Idempotency-Replayed", strconv.FormatBool(replayed))
	if expires != 0 {
		h.Set("Idempotency-Expires", expires.Time().Format("2006-01-02T15:04:05.000Z"))
	}
}

// sendUnknown sends an error to the first client of an operation whose response is not stored. result and final are
// the results of record.
func (o *operation) sendUnknown(result protect.Result, final bool) {
	o.setMarkers(false, 0)
	o.writeProblem(notStored(o.reservation.Request, result, final, o.RecordFor), http.StatusGatewayTimeout)
}

// holder is the ResponseWriter of a protected handler. It holds the response back until it is stored. An event stream
// is sent as it is written, and only its end has to wait.
type holder struct {
	recorder
	o         *operation
	streaming bool
}

// WriteHeader implements http.ResponseWriter.
func (h *holder) WriteHeader(status int) {
	begun := h.status != 0
	h.recorder.WriteHeader(status)
	if begun || h.status == 0 || !h.beginsEvents() {
		return
	}
	h.streaming, h.limit = true, h.o.MaxResponse
	head := recorder{sent: h.sent.Clone()}
	head.finish() // Without a Content-Length, the client cannot see the end before the handler returns.
	passMark(head.sent, h.status, head.mark)
	maps.Copy(h.o.w.Header(), head.sent)
	h.o.setMarkers(false, 0)
	h.o.w.WriteHeader(h.status)
	h.Flush()
}

// beginsEvents reports whether the response is an event stream that counts as the result if it is completed.
func (h *holder) beginsEvents() bool {
	if !coding.IsEventStream(h.sent) || !bodyAllowed(h.status) || h.recovered || h.o.steps.stopped() != nil {
		return false
	}
	outcome, reported := protect.ReportedOutcome(h.sent)
	return reported && outcome == Executed || !reported && h.o.Outcome(h.status) == Executed
}

// Write implements http.ResponseWriter. It does not fail if the client has left, so that a retry gets the whole stream.
func (h *holder) Write(b []byte) (int, error) {
	h.WriteHeader(http.StatusOK)
	if h.streaming {
		_, _ = h.o.w.Write(b)
		h.Flush()
	}
	return h.recorder.Write(b)
}

// Flush implements http.Flusher. Only an event stream is sent, because other responses must be stored first.
func (h *holder) Flush() {
	h.WriteHeader(http.StatusOK)
	if h.streaming {
		_ = http.NewResponseController(h.o.w).Flush() // an error means that the client is gone
	}
}

// CloseNotify is for routers that still require it. Its channel never receives, because a handler runs to its end.
func (h *holder) CloseNotify() <-chan bool { return nil }

// endEvents records the outcome of an event stream. The client sees a clean end only if the stream is stored.
func (o *operation) endEvents(r *recorder, canceled error) {
	e := o.endingOf(r)
	if canceled != nil { // A handler that gives up returns just like one that is done.
		e = protect.Ending{Outcome: Unknown, Reason: "the event stream was canceled: " + canceled.Error()}
	}
	e = o.steps.end(e)
	result, final := o.conclude(e)
	if e.Response != nil && result.Recorded && result.Other == nil {
		return
	}
	breakOff(o.w)
	if !final {
		o.keepRecording()
	}
	panic(http.ErrAbortHandler)
}

// breakOff prevents a clean end of a response. A panic alone does not, if outer middleware recovers from it.
func breakOff(w http.ResponseWriter) {
	controller := http.NewResponseController(w)
	if conn, _, err := controller.Hijack(); err == nil {
		_ = conn.Close() // Nothing is left to send.
		return
	}
	_ = controller.SetWriteDeadline(time.Unix(1, 0)) // resets a stream of HTTP/2; a wrapper can lack both methods
}

// ErrLost is the cause of a handler's context that is canceled because the reservation is lost.
var ErrLost = errors.New("the reservation of this operation is lost")

// leaseEnds stops the handler if another attempt has taken over, or may do so. With onced.Hold, no attempt
// can take over while the lease cannot be renewed, so the handler continues.
func (o *operation) leaseEnds(err error, lost bool) {
	if o.returned.Load() {
		return
	}
	if lost || o.OnLapse == onced.Retry {
		o.cancel(ErrLost)
	}
	if o.warned {
		return
	}
	o.warned = true
	o.Logger.Warn("client: the reservation of a running operation is lost or about to expire", "error", err)
	if o.Lost != nil {
		o.Lost(o.r, onced.AsProblem(err))
	}
}

// endingOf completes the handler's response, and returns how the operation ended.
func (o *operation) endingOf(r *recorder) protect.Ending {
	r.WriteHeader(http.StatusOK) // Headers that are set later have no effect, as in net/http.
	o.comparePatterns(r.status)
	outcome, reported := protect.ReportedOutcome(r.sent)
	reason := protect.UnknownReason("the handler", r.status, r.sent)
	if !reported {
		outcome = o.Outcome(r.status)
		if o.passesOnInner(r.status, outcome) {
			outcome = Unknown
		}
	}
	declines := !reported && outcome == Executed && declinesByStatus(r.status)
	if declines && o.releasesDecline() {
		outcome = NotExecuted
	}
	frees := outcome == NotExecuted || r.status == http.StatusConflict || declines && o.hasGuard()
	hidesPanic := r.recovered && !reported && (frees || r.status < http.StatusBadRequest)
	if r.interrupted || hidesPanic {
		outcome, reason = Unknown, fmt.Sprintf("the handler panicked, and the response had status %d", r.status)
	}
	if announced := r.sent.Get("Content-Length"); r.truncated(announced) {
		outcome, reason = Unknown, fmt.Sprintf("the handler wrote %d of %s bytes", r.size, announced)
	}
	r.finish()
	if !reported && outcome == Executed && protect.StatusOutcome(r.status) == Unknown {
		r.mark = onced.OutcomeExecuted // Otherwise, the node can take the response for a failed payment.
	}
	repeats := outcome == NotExecuted && protect.IsRedirect(r.status)
	if repeats && !o.keepsScope(r.sent.Get("Location")) {
		outcome, r.mark = Executed, onced.OutcomeDeclined // Nothing has run, so it must not block the order.
	}
	e := protect.Ending{Outcome: outcome}
	switch {
	case outcome == Executed:
		e.Response = o.storedResponse(r, repeats)
	case outcome == Unknown:
		e.Reason = reason
	case repeats:
		e.Redirect = o.storedResponse(r, true)
	}
	return e
}

// finish stores the handler's response and then sends it. If storing takes too long, the client gets an
// error, and finish keeps trying. It does so in this goroutine, because a graceful shutdown waits for it.
func (o *operation) finish(h *holder) {
	r := &h.recorder
	_, reported := protect.ReportedOutcome(r.sent)
	isRefusal := r.status == http.StatusUnauthorized || r.status == http.StatusTooManyRequests
	e := o.steps.end(o.endingOf(r))
	recorded := e // The client gets the response for e, even if the record says something else.
	switch {
	case o.claimed.Load():
		e, recorded = protect.Ending{Outcome: Executed}, protect.Ending{Outcome: NotExecuted}
	case isRefusal && !reported && e.Outcome == NotExecuted && o.answerer != nil:
		recorded = o.lookUpRefusal(r.status)
	}
	result, final := o.conclude(recorded)
	switch stop := o.steps.stopped(); {
	case result.Other != nil:
		o.replay(*result.Other)
	case stop != nil:
		o.w.Header().Set(protect.OutcomeHeader, "unknown") // for a gateway in front of the service
		o.fail(stop.problem())
	case (e.Response != nil || e.Redirect != nil) && !result.Recorded:
		o.sendUnknown(result, final)
	case protect.Misleads(r.status, e.Outcome, o.attempt > 1 && (o.OnLapse == onced.Retry || o.Steps)):
		o.sendUnknown(result, final)
	default:
		o.setMarkers(false, result.Expires)
		passMark(r.sent, r.status, r.mark)
		o.send(r.status, r.sent, r.body.Bytes())
	}
	if !final {
		_ = http.NewResponseController(o.w).Flush()
		o.Logger.Warn("client: the outcome of an operation is not stored yet; trying again")
		o.keepRecording()
	}
}

// conclude tries to record how the handler has ended, for as long as its client can wait.
func (o *operation) conclude(e protect.Ending) (result protect.Result, final bool) {
	o.reservation.End(e)
	if result, final = o.record(o.CallTimeout); result.Other == nil {
		o.notifyEnded(o.reservation.Ending())
	}
	return result, final
}

// notifyEnded calls OnUnknown if the outcome of e is unknown.
func (o *operation) notifyEnded(e protect.Ending) {
	if e.Outcome == Unknown {
		o.notifier().ended(onced.Record{Token: o.reservation.State.Token, Attempt: o.attempt}, e, o.OnLapse, o.steps)
	}
}

// recordOnly records how the operation ended, without a response to the client.
func (o *operation) recordOnly(e protect.Ending) {
	o.reservation.End(e)
	o.keepRecording()
}

func (o *operation) keepRecording() {
	if _, final := o.record(o.RecordFor); !final {
		o.reservation.StopRenewing()
		o.Logger.Error("client: the outcome of an operation could not be stored")
	}
}

func (o *operation) record(timeout time.Duration) (result protect.Result, final bool) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(o.r.Context()), timeout)
	defer cancel()
	return o.reservation.Record(ctx)
}

// keepsScope reports whether a client that follows a redirect to location uses the same record. Otherwise,
// the redirect is stored, so that a retry does not run the operation here.
func (o *operation) keepsScope(location string) bool {
	if o.Scope == nil {
		return true
	}
	target, err := o.r.URL.Parse(location)
	if err != nil {
		return false
	}
	next := o.r.WithContext(o.r.Context())
	next.URL = target
	return o.scopeOf(next) == o.id.Scope
}

var declinedMark = onced.Header{Name: onced.OutcomeHeader, Value: onced.OutcomeDeclined}

// markingDeclines returns an encoder like encode that marks the results for which declined is true. declined can be nil.
func markingDeclines[T any](encode func(T) (*onced.Response, error), declined func(T) bool, log *slog.Logger) func(T) (*onced.Response, error) {
	if declined == nil {
		return encode
	}
	return func(result T) (*onced.Response, error) {
		response, err := encode(result)
		if response != nil && isDeclined(result, declined, log) {
			response.Headers = append(response.Headers, declinedMark)
		}
		return response, err
	}
}

// isDeclined calls declined. After a panic, the result must still be stored, and counts as a success.
func isDeclined[T any](result T, declined func(T) bool, log *slog.Logger) bool {
	defer func() {
		if cause := recover(); cause != nil {
			log.Error("client: Declined panicked, so the result is stored as not declined", "cause", cause)
		}
	}()
	return declined(result)
}

// declinesByStatus reports whether a guard counts an unmarked response as one without an effect.
func declinesByStatus(status int) bool { return (&onced.Response{Status: status}).Declines() }

// correctsStatus reports whether a guard would misjudge a response without its mark. A redirect that repeats the request
// needs none.
func correctsStatus(mark string, status int) bool {
	return mark != "" && (mark == onced.OutcomeDeclined) != declinesByStatus(status) && !protect.IsRedirect(status)
}

// passMark keeps the mark of a response that a guard in front of the service would otherwise misjudge.
func passMark(h http.Header, status int, mark string) {
	if correctsStatus(mark, status) {
		h.Set(onced.OutcomeHeader, mark)
	}
}

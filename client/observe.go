package client

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/reports"
)

const (
	maxObserveDelay = 250 * time.Millisecond // before the handler, and after it
	maxStalled      = 100                    // reserves that are in flight while the cluster is slow
	maxFollowers    = 1000                   // duplicates that wait for the end of the first attempt
	followWait      = time.Second            // of one reserve of such a duplicate
)

// observer is the state of a middleware in the mode Observe or Emergency.
type observer struct {
	*middleware
	requests  *running
	stalled   atomic.Bool // the last call was slow, so requests do not wait for the cluster
	failing   atomic.Bool // the last key could not be recorded
	reserving atomic.Int64
	followers atomic.Int64
}

func newObserver(m *middleware) *observer {
	if c, ok := m.keeper.(*Client); ok {
		return &observer{middleware: m, requests: &c.requests}
	}
	return &observer{middleware: m, requests: new(running)}
}

// observation is an observed request. Its calls to the cluster run beside the handler, in their own goroutine.
type observation struct {
	*operation
	observer *observer
	asked    onced.ID // the ID before findEarlierTenant
	route    string

	guarded bool // a guard would have refused the reservation; only used by record

	counted chan struct{} // closed after the first reserve
	holds   atomic.Bool   // the request has the reservation
	once    sync.Once
	ending  protect.Ending
	endedAt time.Time
	ended   chan struct{} // closed when ending and endedAt are set
	done    chan struct{} // closed when nothing is left to record
}

type observationKey struct{}

// observe runs the handler as if there were no middleware, and records the operation if the key is unused.
func (s *observer) observe(request *operation, next http.Handler) {
	w, r := request.w, request.r
	status, err := request.checkOrder(next)
	if err != nil {
		request.reject(cmp.Or(request.findTenant(), err)) // A stranger must not learn whether an order is paid.
		request.stopGin()
		return
	}
	o := &observation{
		operation: request, observer: s, route: cmp.Or(routeOf(r, next), strings.ToUpper(r.Method)+" *"),
		counted: make(chan struct{}), ended: make(chan struct{}), done: make(chan struct{}),
	}
	inner := r.WithContext(context.WithValue(r.Context(), observationKey{}, o))
	o.r = inner
	body, err := o.identify(next)
	switch {
	case errors.Is(err, errUnprotected):
	case err != nil:
		s.tally.add(o.route, reports.ObservedRefused)
	case isProtected(r, o.id) || observationOf(r, o.id) != nil: // The middleware is used twice.
	case o.adapter.isRefused():
		o.warnOfAdapter()
		s.tally.add(o.route, reports.ObservedRefused)
	case s.stalled.Load() && s.reserving.Load() >= maxStalled:
		s.tally.add(o.route, reports.ObservedUnrecorded)
	default:
		detached := context.Background() // Fiber reuses a request's context too.
		if isServed(r) {
			detached = context.WithoutCancel(r.Context())
		}
		o.asked, o.r = o.id, inner.Clone(detached) // The handler can change its request.
		o.reservation = o.newReservation(body, next)
		o.reservation.LeaseEnds = nil
		if status == "" {
			o.reservation.ObserveOrder(r.Context())
		} else {
			o.reservation.Request.Pays.Answer.Status = status
		}
		o.run(w, inner, next)
		return
	}
	next.ServeHTTP(w, inner.WithContext(r.Context()))
}

// identify is like prepare, but a panic of an option does not fail the request.
func (o *observation) identify(next http.Handler) (body []byte, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			o.Logger.Error("client: an option panicked, so an observed request is not recorded", "cause", cause)
			err = fmt.Errorf("%v", cause)
		}
	}()
	if body, err = o.prepare(next, func() ([]byte, error) { return readAhead(o.r, o.MaxRequest) }); err == nil {
		err = o.findSubject(next, body)
	}
	o.keepsMarks = o.subject != nil || o.hasGuard()
	return body, err
}

// observationOf returns the observation with which an outer middleware records a request under an ID, or nil.
func observationOf(r *http.Request, id onced.ID) *observation {
	if o, ok := r.Context().Value(observationKey{}).(*observation); ok && o.asked == id {
		return o
	}
	return nil
}

// stepAside leaves the key to an inner middleware that protects the request.
func (o *observation) stepAside() {
	o.end(protect.Ending{Outcome: NotExecuted})
	select {
	case <-o.done:
	case <-time.After(o.CallTimeout):
	}
}

func (o *observation) run(w http.ResponseWriter, r *http.Request, next http.Handler) {
	o.observer.reserving.Add(1)
	o.observer.requests.add(1)
	go o.record()
	o.await(o.counted)
	defer func() {
		o.end(protect.Ending{Outcome: Unknown, Reason: "the handler panicked, or its response was interrupted"})
		if o.holds.Load() { // An immediate retry should find the outcome.
			o.await(o.done)
		}
	}()
	t := newTap(w, o.MaxResponse)
	next.ServeHTTP(t, r)
	if response := t.response(r.Context().Err() != nil); response != nil {
		o.end(o.endingOf(response))
	}
}

// await waits briefly for an event, unless the cluster is known to be slow.
func (o *observation) await(event <-chan struct{}) {
	if o.observer.stalled.Load() {
		return
	}
	select {
	case <-event:
	case <-time.After(maxObserveDelay):
		o.observer.stalled.Store(true)
	}
}

// end sets how the operation ended. Only the first call counts.
func (o *observation) end(e protect.Ending) {
	o.once.Do(func() {
		o.ending, o.endedAt = e, time.Now()
		close(o.ended)
	})
}

// record counts the request. If it gets the reservation, it stores the outcome.
func (o *observation) record() {
	s := o.observer
	defer s.requests.add(-1)
	defer close(o.done)
	began := time.Now()
	err := o.findEarlierTenant()
	if err == nil {
		o.useTenant()
		err = o.reserve(0)
	}
	result := o.resultOf(err)
	s.reserving.Add(-1)
	s.stalled.Store(time.Since(began) >= maxObserveDelay)
	s.tally.add(o.route, result)
	if failed := result == reports.ObservedUnrecorded; !s.failing.Swap(failed) && failed {
		o.Logger.Warn("client: observed requests pass, but their keys are not recorded", "error", err)
	}
	close(o.counted)
	if isRunning(err) && !o.follow() {
		s.tally.add(o.route, reports.ObservedUnrecorded)
	}
	if !o.holds.Load() {
		return
	}
	renewing, stop := context.WithCancel(o.r.Context())
	defer stop()
	if o.Timeout > 0 {
		defer time.AfterFunc(o.Timeout, stop).Stop()
	}
	o.reservation.StartRenewing(renewing)
	<-o.ended
	ending := o.ending
	if ending.Outcome == NotExecuted && renewing.Err() != nil { // Duplicates do not follow an unknown attempt.
		ending = protect.Ending{Outcome: Unknown, Reason: "a duplicate may have run after the timeout"}
	}
	o.recordOnly(ending)
}

// reserve returns nil if the request has the reservation or the operation is completed. The age of a reservation does
// not matter, because the handler runs in any case.
func (o *observation) reserve(wait time.Duration) error {
	granted, err := o.reservation.Reserve(o.r.Context(), wait)
	if o.reservation.State.Token == 0 {
		return err
	}
	o.guarded = granted.Record.WouldRefuse != ""
	o.holds.Store(true)
	return nil
}

// resultOf returns what would have happened to a protected request after reserve has returned err.
func (o *observation) resultOf(err error) reports.ObservedResult {
	switch {
	case err != nil:
		return reports.ResultOf(err)
	case o.guarded:
		return reports.ObservedGuarded
	case o.holds.Load():
		return reports.ObservedFirst
	}
	return reports.ObservedReplayed
}

// isRunning reports whether a reserve was refused because of an attempt that can still release the key.
func isRunning(err error) bool {
	if onced.CodeOf(err) == onced.CodeConflict {
		rec := onced.AsProblem(err).Record
		return rec != nil && rec.State == onced.StateInProgress
	}
	return onced.CodeOf(err) == onced.CodeRequestInProgress
}

// follow waits for the end of the first attempt. If that attempt releases the key, this request takes it, because the
// key must not be unused after a duplicate has run the operation. follow returns false if it has to give up.
func (o *observation) follow() bool {
	defer o.observer.followers.Add(-1)
	if o.observer.followers.Add(1) > maxFollowers {
		return false
	}
	for {
		select {
		case <-o.ended:
			if o.ending.Outcome == NotExecuted || time.Since(o.endedAt) > o.RecordFor {
				return o.ending.Outcome == NotExecuted
			}
		default:
		}
		next := time.Now().Add(followWait / 4) // A node does not wait after a conflict or an error.
		if err := o.reserve(followWait); !isRunning(err) && o.resultOf(err) != reports.ObservedUnrecorded {
			return true
		}
		time.Sleep(time.Until(next))
	}
}

// tap is the ResponseWriter of an observed handler. It passes every call on, and keeps a copy of the response.
type tap struct {
	http.ResponseWriter
	copy      recorder
	inherited http.Header // the headers of outer handlers, which belong to each request
	streamed  bool        // the handler has flushed a part
	broken    bool        // a write has failed, or the handler has taken over the connection
}

// newTap returns a tap that keeps maxBody bytes, or enough to detect the type of the content.
func newTap(w http.ResponseWriter, maxBody int64) *tap {
	return &tap{
		ResponseWriter: w,
		copy:           recorder{header: w.Header(), limit: max(maxBody, 512)},
		inherited:      w.Header().Clone(),
	}
}

// WriteHeader implements http.ResponseWriter.
func (t *tap) WriteHeader(status int) {
	t.copy.WriteHeader(status)
	t.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (t *tap) Write(b []byte) (int, error) {
	_, unwanted := t.copy.Write(b)
	n, err := t.ResponseWriter.Write(b)
	t.broken = t.broken || err != nil && unwanted == nil
	return n, err
}

// Flush implements http.Flusher.
func (t *tap) Flush() { _ = t.FlushError() }

// FlushError is the Flush of http.ResponseController.
func (t *tap) FlushError() error {
	t.copy.WriteHeader(http.StatusOK)
	t.streamed = true
	return http.NewResponseController(t.ResponseWriter).Flush()
}

// Hijack implements http.Hijacker.
func (t *tap) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffer, err := http.NewResponseController(t.ResponseWriter).Hijack()
	t.broken = t.broken || err == nil
	return conn, buffer, err
}

// CloseNotify is for routers that still require it of every ResponseWriter.
func (t *tap) CloseNotify() <-chan bool {
	if w, ok := t.ResponseWriter.(interface{ CloseNotify() <-chan bool }); ok {
		return w.CloseNotify()
	}
	return nil
}

// Unwrap is for http.ResponseController.
func (t *tap) Unwrap() http.ResponseWriter { return t.ResponseWriter }

// response returns the copy after the handler has returned, or nil if it may not be the whole result. canceled means
// that the request's context has ended, so that the handler may have given up.
func (t *tap) response(canceled bool) *recorder {
	r := &t.copy
	if t.broken || canceled && (r.status == 0 || r.status >= http.StatusBadRequest || t.streamed || coding.IsEventStream(r.sent)) {
		return nil
	}
	r.WriteHeader(http.StatusOK)
	maps.DeleteFunc(r.sent, func(name string, values []string) bool { return slices.Equal(values, t.inherited[name]) })
	return r
}

// readAhead reads the body of a request, and replaces it with one that has the same content and the same error.
func readAhead(r *http.Request, limit int64) ([]byte, error) {
	switch {
	case r.ContentLength > limit:
		return nil, &http.MaxBytesError{Limit: limit}
	case r.Body == nil || r.Body == http.NoBody:
		return nil, nil
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, limit+1))
	var rest io.Reader = r.Body
	if int64(len(body)) > limit {
		err = &http.MaxBytesError{Limit: limit}
	} else {
		rest = endedReader{err}
	}
	r.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(body), rest), r.Body}
	return body, err
}

// endedReader repeats the error with which a body has ended. nil means io.EOF.
type endedReader struct{ err error }

func (r endedReader) Read([]byte) (int, error) {
	if r.err == nil {
		return 0, io.EOF
	}
	return 0, r.err
}

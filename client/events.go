package client

import (
	"maps"
	"net/http"
	"time"

	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/internal/protect"
)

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

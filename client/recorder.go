package client

import (
	"bytes"
	"maps"
	"net/http"
	"net/textproto"
	"slices"
	"strconv"
	"strings"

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

package client

import (
	"bufio"
	"bytes"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"

	"github.com/onced/onced/internal/coding"
)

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

package gateway

import (
	"errors"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/grpcwire"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/internal/protect"
)

// addBody counts n bytes of the request body until the operation ends. It returns an unavailable problem if they
// exceed a limit.
func (o *operation) addBody(n int64) error {
	if !o.bodyHold().TryAdd(n) {
		return o.outOfMemory()
	}
	return nil
}

func (o *operation) outOfMemory() error {
	o.g.Meter.Overloaded(o.policy.Match, "max_body_memory")
	return onced.Problemf(onced.CodeUnavailable, "the gateway has no memory left for the request body (max_body_memory); nothing was started")
}

// maxPiece limits how much memory is allocated before more of a body arrives, so that a client cannot claim a lot
// of memory by announcing a large body.
const maxPiece = 32 << 10

// extendDeadline returns the deadline for the next byte of a body after n more bytes have arrived. Every byte
// extends the deadline, but never beyond the longest pause. Otherwise, a client could send data quickly and then
// occupy the memory for a long time.
func extendDeadline(s *routes.Settings, deadline, now time.Time, n int) time.Time {
	deadline = deadline.Add(time.Duration(float64(n) / float64(s.BodyRate) * float64(time.Second)))
	if latest := now.Add(s.BodyTimeout); deadline.After(latest) {
		return latest
	}
	return deadline
}

// readBody reads the body of the request. It returns request_too_large if the body exceeds the route's
// max_request, invalid_request if the body is malformed, incomplete, or too slow, and unavailable if there is
// no memory for it.
func (o *operation) readBody(w http.ResponseWriter) ([]byte, error) {
	if grpcwire.Is(o.req.Header) {
		return o.readCall(w)
	}
	return o.readFrom(w, http.MaxBytesReader(w, o.req.Body, o.policy.MaxRequest))
}

// readFrom is readBody for a source that ends after max_request bytes.
func (o *operation) readFrom(w http.ResponseWriter, source io.Reader) ([]byte, error) {
	length := o.req.ContentLength
	if length > o.policy.MaxRequest {
		return nil, tooLarge(o.policy.MaxRequest)
	}
	if !o.bodyHold().Fits(length) {
		return nil, o.outOfMemory()
	}
	if length < 0 {
		length = o.policy.MaxRequest
	}
	rc := http.NewResponseController(w)
	body, deadline := []byte(nil), time.Now().Add(o.cfg.BodyTimeout)
	for {
		body = growBody(body, length)
		rc.SetReadDeadline(deadline)
		n, err := source.Read(body[len(body):min(cap(body), len(body)+maxPiece)])
		body, deadline = body[:len(body)+n], extendDeadline(o.cfg.Settings, deadline, time.Now(), n)
		if n > 0 {
			if err := o.addBody(int64(n)); err != nil {
				return nil, err
			}
		}
		if err == io.EOF {
			rc.SetReadDeadline(time.Time{}) // the deadline would also apply to the next request
			return body, nil
		}
		if err != nil {
			return nil, o.bodyError(err)
		}
	}
}

// growBody returns body with room for the next piece. If the length is known, there is also room for one more
// byte, so that the last Read can return io.EOF. The capacity grows by a quarter, and not past a known length, so that
// it stays close to the bytes that max_body_memory counts.
func growBody(body []byte, length int64) []byte {
	piece := min(maxPiece, max(len(body), 4<<10)) // A refused request then costs little.
	if length >= 0 {
		piece = int(max(1, min(int64(piece), length-int64(len(body))+1)))
	}
	if cap(body)-len(body) >= piece {
		return body
	}
	size := int64(len(body) + len(body)/4 + piece)
	if length >= int64(len(body)) {
		size = min(size, length+1)
	}
	return append(make([]byte, 0, size), body...)
}

func (o *operation) bodyError(err error) error {
	var exceeded *http.MaxBytesError
	switch {
	case errors.As(err, new(*onced.Problem)):
		return err
	case errors.As(err, &exceeded):
		return tooLarge(o.policy.MaxRequest)
	case errors.Is(err, os.ErrDeadlineExceeded):
		o.g.Meter.Overloaded(o.policy.Match, "slow_body")
		o.client.unreadTimeout = 0 // the client has already used up its time
		return protect.BrokenBody("the request body arrived too slowly: expected at least %d bytes per second, with pauses of at most %s", o.cfg.BodyRate, o.cfg.BodyTimeout)
	}
	return protect.BrokenBody("the request body is incomplete (%v)", err)
}

func tooLarge(max int64) error {
	return onced.Problemf(onced.CodeRequestTooLarge, "the request body is larger than %d bytes, which is the limit for this operation", max)
}

// decodeBody decodes a compressed body, so that the fingerprint does not depend on the compression. If it cannot
// decode the body, it returns it unchanged, with its codings. It returns request_too_large if the decoded body is
// larger than max bytes.
//
// It decodes only gzip and deflate, because other codings allow a small request to cause a lot of work. In brotli,
// 14 bytes can declare and fill a window of 16 MiB, and 1 MiB can take half a minute of CPU time.
func decodeBody(h http.Header, body []byte, max int64) (plain []byte, codings string, err error) {
	codings = strings.Join(h["Content-Encoding"], ",")
	for _, name := range coding.List(codings) {
		if name != "gzip" && name != "deflate" {
			return body, codings, nil
		}
	}
	plain, err = coding.Decode(codings, body, max)
	switch {
	case errors.Is(err, coding.ErrTooLarge):
		return nil, "", tooLarge(max)
	case err != nil:
		return body, codings, nil
	}
	return plain, "", nil
}

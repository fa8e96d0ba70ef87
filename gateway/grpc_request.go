package gateway

import (
	"errors"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/grpcwire"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/protect"
)

// This file reads the request of a protected gRPC call, and prepares it for the upstream (docs/forms.md#grpc).

// streamGrace is how long the end of a request can follow its message. Clients of unary calls send both together, but a
// packet can be lost. A client that takes longer has opened a stream.
const streamGrace = 2 * time.Second

const streamAdvice = "the gateway protects only unary gRPC calls: give this method a route with key: off"

var errClientStream = onced.Problemf(onced.CodeInvalidRequest, "the call is a stream, and nothing was started; %s", streamAdvice)

// readCall is readBody for a gRPC call. It returns errClientStream as soon as the body is not exactly one message.
func (o *operation) readCall(w http.ResponseWriter) ([]byte, error) {
	source := &callRequest{
		Reader: http.MaxBytesReader(w, o.req.Body, o.policy.MaxRequest), rc: http.NewResponseController(w), max: o.policy.MaxRequest,
	}
	return o.readFrom(w, source)
}

// callRequest is the body of a gRPC request. Its own errors are problems.
type callRequest struct {
	io.Reader
	rc      *http.ResponseController
	max     int64
	message grpcwire.Unary
}

// Read implements io.Reader.
func (c *callRequest) Read(p []byte) (int, error) {
	if c.message.Complete() {
		c.rc.SetReadDeadline(time.Now().Add(streamGrace))
	}
	n, err := c.Reader.Read(p)
	_, invalid := c.message.Scan(p[:n])
	silent := errors.Is(err, os.ErrDeadlineExceeded)
	switch {
	case invalid == grpcwire.ErrFlag:
		return 0, onced.Problemf(onced.CodeInvalidRequest, "the content type is that of gRPC, but %v", invalid)
	case invalid != nil, silent && c.message.Complete(), err == io.EOF && c.message.Empty():
		return 0, errClientStream
	case c.message.Size() > c.max:
		return 0, tooLarge(c.max)
	case silent && c.message.Empty(): // a slow network looks the same
		return 0, protect.BrokenBody("no message arrived in time, and nothing was started; if the call is a stream, %s", streamAdvice)
	case err == io.EOF && !c.message.Complete():
		return n, io.ErrUnexpectedEOF
	}
	return n, err
}

// uncompressedFingerprint returns the fingerprint that a gRPC call would have without compression, for its tag. sent is
// the fingerprint that records store, which depends on the compression.
func (o *operation) uncompressedFingerprint(r fingerprint.Request, sent string) (string, error) {
	var ok bool
	if r.Body, ok = grpcwire.Decompress(r.Body, o.req.Header.Get(grpcwire.EncodingHeader), o.policy.MaxRequest); !ok {
		return sent, nil
	}
	if err := o.addBody(int64(len(r.Body))); err != nil {
		return "", err
	}
	return o.policy.Compare(r).Fingerprint, nil
}

package gateway

import (
	"errors"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/contract"
	"github.com/onced/onced/gateway/internal/grpcwire"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/internal/errorpage"
	"github.com/onced/onced/internal/intake"
)

const (
	// writeTimeout is how long a client may stall before the gateway considers it disconnected.
	writeTimeout = 10 * time.Second
	// pieceSize is how much of a response is written at a time.
	pieceSize = 32 << 10
	// streamPieceSize is the size of an event stream's buffer. It is small, because thousands of streams can be waiting.
	streamPieceSize = 4 << 10
	// unreadTimeout is how long net/http may read the rest of a request body after an error response. Without
	// it, a client that is still sending might not receive the response.
	unreadTimeout = 10 * time.Second
	// unreadTimeoutExpect is the same for a client that waits for 100 Continue before it sends the body.
	unreadTimeoutExpect = 500 * time.Millisecond
)

// responder writes the response to a request. After the client has disconnected, it ignores further writes, so
// that an operation never fails because of its client.
type responder struct {
	w             http.ResponseWriter
	req           *http.Request
	rc            *http.ResponseController
	http10        bool
	contract      *contract.Contract
	requestID     string
	page          bool   // errors are pages for a person
	grpc          bool   // the client expects a gRPC response
	bearer        bool   // clients authenticate with bearer tokens
	allowOrigin   string // the request's origin, or "*", if cors_origins allows it
	unreadTimeout time.Duration
	extra         http.Header // added to every response
	challenge     []string    // the WWW-Authenticate of the service, for an error

	mu       sync.Mutex // 1xx responses come from a goroutine of net/http
	started  bool
	err      error        // the first error of a write; nothing more is written after it
	detached bool         // the handler has returned
	hold     *intake.Hold // see allowCut
}

func newResponder(w http.ResponseWriter, r *http.Request, cfg *activeConfig, ct *contract.Contract) *responder {
	c := &responder{
		w: w, req: r, rc: http.NewResponseController(w), http10: !r.ProtoAtLeast(1, 1), contract: ct, requestID: outbound.RequestIDOf(r),
		page: errorpage.Wanted(r.Header), grpc: grpcwire.Is(r.Header), bearer: cfg.Account.FromToken(), unreadTimeout: unreadTimeout,
	}
	if origin := r.Header["Origin"]; len(origin) == 1 && slices.Contains(cfg.CORSOrigins, origin[0]) {
		c.allowOrigin = origin[0]
	} else if len(origin) == 1 && slices.Contains(cfg.CORSOrigins, "*") {
		c.allowOrigin = "*"
	}
	c.extra = ct.Echoes(r.Header)
	if r.Header.Get("Expect") != "" {
		c.unreadTimeout = unreadTimeoutExpect
	}
	return c
}

// sendInformational forwards a 1xx response.
func (c *responder) sendInformational(status int, h http.Header) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.started || c.http10 || c.err != nil || status == http.StatusContinue {
		return
	}
	c.setHeader(outbound.ClientHeader(h))
	c.rc.SetWriteDeadline(time.Now().Add(writeTimeout))
	c.w.WriteHeader(status)
	clear(c.w.Header())
	c.pause()
}

// pause removes the write deadline while there is nothing to write. Over HTTP/2, a deadline resets the stream
// even if no write is waiting.
func (c *responder) pause() {
	if c.err == nil {
		c.rc.SetWriteDeadline(time.Time{})
	}
}

// start sends the status and the headers. length is the length of the body, or -1 if it is not known.
func (c *responder) start(status int, h http.Header, length int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.detached {
		c.startLocked(status, h, length)
	}
}

func (c *responder) startLocked(status int, h http.Header, length int64) {
	c.started = true
	c.setHeader(h)
	if c.grpc {
		markTrailers(c.w.Header())
	} else if length >= 0 { // net/http removes the header if the status does not allow a body
		c.w.Header().Set("Content-Length", strconv.FormatInt(length, 10))
	}
	c.rc.SetWriteDeadline(time.Now().Add(writeTimeout))
	c.w.WriteHeader(status)
}

func (c *responder) setHeader(h http.Header) {
	out := c.w.Header()
	clear(out)
	out["Content-Type"] = nil // without this, net/http guesses a missing Content-Type
	for _, headers := range []http.Header{h, c.extra} {
		for name, values := range headers {
			out[name] = values
		}
	}
}

// allowCut lets the response end early if its client stalls while other requests wait for the memory of hold.
func (c *responder) allowCut(hold *intake.Hold) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hold = hold
}

// write sends a part of the body. It returns an error if the client has disconnected.
func (c *responder) write(b []byte) error {
	for piece := range slices.Chunk(b, pieceSize) {
		if c.err == nil {
			c.rc.SetWriteDeadline(time.Now().Add(writeTimeout))
			c.err = c.hold.Write(c.w, piece, c.rc.SetWriteDeadline)
		}
	}
	return c.err
}

// flush sends what net/http has buffered.
func (c *responder) flush() {
	if c.err == nil {
		c.rc.SetWriteDeadline(time.Now().Add(writeTimeout))
		c.err = c.rc.Flush()
	}
}

// send sends a complete response.
func (c *responder) send(status int, h http.Header, body []byte) {
	if c.grpc {
		c.sendCall(status, h, body)
		return
	}
	length := int64(len(body))
	if length == 0 && c.req.Method == http.MethodHead { // The header would describe the response to GET.
		length = -1
	}
	c.start(status, h, length)
	c.write(body)
}

// sendError sends an error response.
func (c *responder) sendError(e contract.Error) {
	status, h, body := c.renderError(e)
	c.sendRefusal(status, h, body)
}

// sendRefusal sends a complete response to a request whose body may not have been read.
func (c *responder) sendRefusal(status int, h http.Header, body []byte) {
	exposeMarkers(h, c.contract.ReplayedHeader)
	c.mu.Lock()
	if !c.detached { // the connection is not used for another request yet
		c.rc.SetReadDeadline(time.Now().Add(c.unreadTimeout))
	}
	c.mu.Unlock()
	c.send(status, h, body)
}

// sendMarkedError sends an error response that is marked as a replay or as a first response.
func (c *responder) sendMarkedError(e contract.Error, replayed bool, expires onced.Instant) {
	status, h, body := c.renderError(e)
	c.mark(status, h, replayed, expires)
	c.send(status, h, body)
}

// renderError returns an error response with the request ID, which a user can quote when asking for help.
func (c *responder) renderError(e contract.Error) (status int, h http.Header, body []byte) {
	status, h, body = c.contract.Render(e)
	if c.grpc {
		status, h, body = http.StatusOK, callError(e.Problem), nil
	} else if c.page {
		body = errorpage.Render(h, c.req, e.Problem, c.requestID)
	}
	h[outbound.RequestIDHeader] = []string{c.requestID}
	if c.challenge != nil {
		h["Www-Authenticate"] = c.challenge
	} else if c.bearer && e.Problem.Code == onced.CodeUnauthenticated {
		h.Set("WWW-Authenticate", "Bearer") // required (RFC 9110 §15.5.2); Java's HttpClient can fail without it
	}
	c.addCORS(h)
	return status, h, body
}

// mark adds the markers of the contract to the headers of a response.
func (c *responder) mark(status int, h http.Header, replayed bool, expires onced.Instant) {
	c.contract.Mark(status, h, replayed, expires)
	exposeMarkers(h, c.contract.ReplayedHeader)
}

var errDetached = errors.New("the client received a response before the operation ended")

// detach sends a complete response, after which the handler can return while the operation continues. It
// returns false if another response has started.
func (c *responder) detach(status int, h http.Header, body []byte) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.started {
		return false
	}
	c.startLocked(status, h, int64(len(body)))
	c.write(body)
	c.detached, c.err = true, errDetached
	return true
}

const (
	allowOriginHeader      = "Access-Control-Allow-Origin"
	allowCredentialsHeader = "Access-Control-Allow-Credentials"
	exposeHeadersHeader    = "Access-Control-Expose-Headers"
)

// addCORS adds headers that let pages of the request's origin read the response, if cors_origins allows it.
func (c *responder) addCORS(h http.Header) {
	switch c.allowOrigin {
	case "":
	case "*":
		h[allowOriginHeader] = []string{"*"}
		delete(h, allowCredentialsHeader) // browsers reject the combination
	default:
		h[allowOriginHeader], h[allowCredentialsHeader] = []string{c.allowOrigin}, []string{"true"}
		coding.AddVary(h, "Origin")
	}
}

// exposeMarkers lets pages that can read a response also read the gateway's own headers.
func exposeMarkers(h http.Header, replayedHeader string) {
	exposeHeaders(h, replayedHeader+", "+contract.ExpiresHeader+", Retry-After")
}

// exposeHeaders lets pages that can read a response also read the named headers.
func exposeHeaders(h http.Header, names string) {
	if h[allowOriginHeader] != nil {
		h[exposeHeadersHeader] = append(slices.Clone(h[exposeHeadersHeader]), names)
	}
}

// sendPreflight responds to a CORS preflight for the status of an operation. It returns false if the request
// is not a preflight, or if its origin is not allowed.
func (c *responder) sendPreflight(r *http.Request) bool {
	if r.Method != http.MethodOptions || c.allowOrigin == "" || r.Header["Access-Control-Request-Method"] == nil {
		return false
	}
	h := http.Header{"Access-Control-Allow-Methods": {"GET, HEAD"}, "Access-Control-Max-Age": {"600"}}
	if requested := r.Header["Access-Control-Request-Headers"]; requested != nil {
		h["Access-Control-Allow-Headers"] = requested
		coding.AddVary(h, "Access-Control-Request-Headers")
	}
	c.addCORS(h)
	c.send(http.StatusNoContent, h, nil)
	return true
}

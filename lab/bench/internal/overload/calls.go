package overload

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/system"
)

const (
	accounts     = 10_000
	numberHeader = "X-Payment" // identifies a key at the service
	retryDelay   = 100 * time.Millisecond
	reserveTime  = 10 * time.Second
	commonHead   = " HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n"
)

var (
	payment       = harness.ChargeResponse(150)
	charge        = harness.ChargeResponse(300)
	escapedCharge = charge.Escaped()

	errRefused = errors.New("refused")
)

// caller sends one request at a time on a connection of its own. It connects when necessary, and reuses its buffers.
type caller struct {
	addr       string
	conn       net.Conn
	unwatch    func() bool // detaches conn from the context that closes it
	reader     *bufio.Reader
	head, body []byte
	response   fasthttp.Response

	refused   int // members of the last batch
	refusedAt time.Time
}

// operation makes payment i. It returns errRefused if onced has turned the payment away.
type operation func(ctx context.Context, c *caller, i int) error

func (c *caller) close() {
	if c.conn != nil {
		c.unwatch()
		c.conn.Close()
		c.conn = nil
	}
}

// send sends the head, whose last line has no line break yet, and the body. All calls must have the same context.
func (c *caller) send(ctx context.Context, want int) error {
	if c.conn == nil {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", c.addr)
		if err != nil {
			return err
		}
		c.conn, c.reader = conn, bufio.NewReader(conn)
		c.unwatch = context.AfterFunc(ctx, func() { conn.Close() })
	}
	request := appendNumber(c.head, "\r\nContent-Length: ", len(c.body))
	request = append(append(request, "\r\n\r\n"...), c.body...)
	c.head = request[:len(c.head)]
	_, err := c.conn.Write(request)
	if err == nil {
		err = c.response.Read(c.reader)
	}
	if err != nil || c.response.ConnectionClose() {
		c.close()
	}
	status := c.response.StatusCode()
	switch {
	case err != nil || status == want:
		return err
	case status == fasthttp.StatusServiceUnavailable:
		return errRefused
	}
	return fmt.Errorf("status %d: %.300s", status, c.response.Body())
}

func appendNumber(b []byte, prefix string, n int) []byte {
	return strconv.AppendInt(append(b, prefix...), int64(n), 10)
}

// throughGateway is an operation that sends one request to the protected route.
func (s *service) throughGateway(ctx context.Context, c *caller, i int) error {
	c.head = append(c.head[:0], "POST /charge"+commonHead+"Idempotency-Key: "...)
	c.head = append(c.head, s.data.Key(i)...)
	c.head = appendNumber(c.head, "\r\n"+system.AccountHeader+": account-", i%accounts)
	c.head = appendNumber(c.head, "\r\n"+numberHeader+": ", i)
	c.body = s.data.Append(c.body[:0], payment, i)
	return c.send(ctx, fasthttp.StatusCreated)
}

// throughAPI is an operation that reserves a key. If that succeeds, it keeps trying to complete the key.
func (s *service) throughAPI(ctx context.Context, c *caller, i int) error {
	key := s.data.Key(i)
	c.setAPIHead(key, "/reserve", i)
	c.body = s.appendReserve(append(c.body[:0], '{'), i)
	uncertain, err := c.reserve(ctx)
	if err != nil && uncertain {
		c.setAPIHead(key, "/release", i)
		c.body = s.appendCancel(append(c.body[:0], '{'), i)
		return cmp.Or(c.complete(ctx), err)
	}
	if err != nil {
		return err
	}
	s.count(i)

	c.setAPIHead(key, "/complete", i)
	c.body = s.appendComplete(append(c.body[:0], '{'), c.response.Body(), i)
	return c.complete(ctx)
}

// appendReserve appends the members of a reserve, and the end of their object.
func (s *service) appendReserve(b []byte, i int) []byte {
	b = s.data.Append(append(b, `"fingerprint":"`...), harness.Fingerprint, i)
	b = s.data.Append(append(b, `","owner":"`...), harness.Owner, i)
	return append(b, `"}`...)
}

// appendCancel does the same for the release of a reserve whose result was lost.
func (s *service) appendCancel(b []byte, i int) []byte {
	b = s.data.Append(append(b, `"owner":"`...), harness.Owner, i)
	return append(b, `"}`...)
}

// appendComplete does the same for the complete that follows a reservation.
func (s *service) appendComplete(b, reservation []byte, i int) []byte {
	_, token, _ := bytes.Cut(reservation, []byte(`"token":`))
	token = token[:max(bytes.IndexAny(token, ",}"), 0)]
	b = append(append(b, `"token":`...), token...)
	b = append(b, `,"response":{"status":201,"headers":[["Content-Type","application/json"]],"body":"`...)
	return append(s.data.Append(b, escapedCharge, i), `"}}`...)
}

// reserve repeats the call after a 503 without the member refused, because it may have taken effect.
// If it then fails, the caller must cancel its owner, as every client does.
func (c *caller) reserve(ctx context.Context) (uncertain bool, err error) {
	for start := time.Now(); ; time.Sleep(retryDelay) {
		err = c.send(ctx, fasthttp.StatusCreated)
		isUndecided := errors.Is(err, errRefused) && !bytes.Contains(c.response.Body(), []byte(`"refused"`))
		uncertain = uncertain || isUndecided
		if !isUndecided || time.Since(start) > reserveTime {
			return uncertain, err
		}
	}
}

// complete repeats the request of a holder until it is decided.
func (c *caller) complete(ctx context.Context) error {
	for {
		err := c.send(ctx, fasthttp.StatusOK)
		if err == nil && bytes.Contains(c.response.Body(), []byte(`"unavailable"`)) { // in a batch
			err = errRefused
		}
		temporary := errors.Is(err, errRefused) || c.conn == nil
		if err == nil || !temporary {
			return err
		}
		if err := harness.Sleep(ctx, retryDelay); err != nil {
			return fmt.Errorf("completing a key: %w", err)
		}
	}
}

func (c *caller) setAPIHead(key, verb string, i int) {
	c.head = append(c.head[:0], "POST /v1/keys/"...)
	c.head = append(append(c.head, key...), verb...)
	c.head = appendNumber(c.head, commonHead+"Onced-Tenant: account-", i%accounts)
}

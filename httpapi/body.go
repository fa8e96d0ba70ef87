package httpapi

import (
	"bytes"
	"errors"
	"io"
	"mime"
	"net/http"
	"os"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/usertext"
	"github.com/onced/onced/internal/wire"
)

// requestBody reads the body of a call that does not store a response.
func (c *call) requestBody() ([]byte, error) { return c.limitedBody("body", c.MaxRequestBytes) }

// limitedBody reads a body of up to limit bytes. name is what the error calls a longer one.
func (c *call) limitedBody(name string, limit int64) ([]byte, error) {
	return c.body(limit, func() error { return onced.Problemf(onced.CodeRequestTooLarge, "the %s exceeds %d bytes", name, limit) })
}

// responseBody reads the body of a call that stores a response.
func (c *call) responseBody() ([]byte, error) {
	c.received.Budget = &c.Memory.Results
	limit := c.responseLimit()
	return c.body(limit, func() error {
		return onced.Problemf(onced.CodeResponseTooLarge, "the body exceeds %d bytes; "+tooLargeAdvice, limit, c.MaxResponseBytes)
	})
}

// responseLimit returns the length of a request that has a response body of MaxResponseBytes in base64.
func (c *call) responseLimit() int64 { return c.MaxResponseBytes/3*4 + 4 + wire.MaxResponseOverhead }

const tooLargeAdvice = `a response body can have up to %d bytes; leave out a longer one with "body_omitted": true`

func (c *call) checkResponse(r *onced.Response) error {
	if r != nil && int64(len(r.Body)) > c.MaxResponseBytes {
		return onced.Problemf(onced.CodeResponseTooLarge, "the response body is %d bytes long; "+tooLargeAdvice, len(r.Body), c.MaxResponseBytes)
	}
	return nil
}

// body reads the request body. It returns the error of tooLarge if the body exceeds the limit.
func (c *call) body(limit int64, tooLarge func() error) ([]byte, error) {
	if err := checkContentType(c.r.Header); err != nil {
		return nil, err
	}
	if c.r.ContentLength > limit {
		return nil, tooLarge()
	}
	// MaxBytesReader can close the connection after a long body only through the server's own ResponseWriter.
	data, err := c.readAll(http.MaxBytesReader(c.info.ResponseWriter, c.r.Body, limit), limit)
	_, exceeded := errors.AsType[*http.MaxBytesError](err)
	switch {
	case err == nil && usertext.HasUTF16Mark(data):
		return nil, onced.Problemf(onced.CodeInvalidRequest, "the body is in UTF-16; expected UTF-8")
	case err == nil:
		return bytes.TrimPrefix(data, []byte(usertext.Mark)), nil
	case exceeded:
		return nil, tooLarge()
	case err == intake.ErrNoMemory:
		return nil, err
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, onced.Problemf(onced.CodeInvalidRequest, "the body did not arrive in time")
	case errors.Is(err, io.ErrUnexpectedEOF):
		return nil, onced.Problemf(onced.CodeInvalidRequest, "the body is incomplete")
	}
	return nil, onced.Problemf(onced.CodeInvalidRequest, "reading the body: %v", err)
}

// largeBody is the length in bytes above which bodies are decoded one at a time.
const largeBody = 1 << 20

// decodeInTurn calls decode. If data is large, it first waits until no other large body is being decoded. Decoding can use
// many times the size of the body, so a small node could run out of memory if it decoded several at once. The wait has no
// deadline, because decoding does no I/O.
func decodeInTurn[Arg, Request any](c *call, decode func([]byte, Arg) (Request, error), data []byte, arg Arg) (Request, error) {
	if len(data) > largeBody {
		c.decoding <- struct{}{}
		defer func() { <-c.decoding }()
	}
	return decode(data, arg)
}

// readAll reads a body of up to limit bytes. Before it reads more than a small part, it waits for the memory for all
// of it.
func (c *call) readAll(body io.Reader, limit int64) ([]byte, error) {
	length := c.r.ContentLength
	if length >= 0 && length <= intake.Small {
		data := make([]byte, length)
		_, err := io.ReadFull(body, data)
		return data, err
	}
	var data bytes.Buffer
	if _, err := data.ReadFrom(io.LimitReader(body, intake.Small)); err != nil || data.Len() < intake.Small {
		return data.Bytes(), err
	}
	if length < 0 {
		length = limit
	}
	if err := c.received.Await(c.r.Context(), intake.UploadPatience, length); err != nil {
		return nil, err
	}
	setDeadline := http.NewResponseController(c.info.ResponseWriter).SetReadDeadline
	data.Grow(int(c.r.ContentLength) + bytes.MinRead)
	for {
		err := c.received.Watch(func() error {
			_, err := io.CopyN(&data, body, intake.Piece)
			return err
		}, setDeadline)
		if err == io.EOF {
			return data.Bytes(), nil
		}
		if err != nil {
			return nil, err
		}
	}
}

// checkContentType rejects anything but JSON in UTF-8. This also blocks HTML forms on other websites.
func checkContentType(h http.Header) error {
	for _, encoding := range h["Content-Encoding"] {
		if !strings.EqualFold(encoding, "identity") {
			return onced.Problemf(onced.CodeInvalidRequest, "the Content-Encoding %.40q is not supported; send the body without compression", encoding)
		}
	}
	values := h["Content-Type"]
	if len(values) == 0 || len(values) == 1 && values[0] == "application/json" {
		return nil
	}
	mediaType, params, err := mime.ParseMediaType(values[0])
	charset, ok := params["charset"]
	if len(values) > 1 || err != nil || mediaType != "application/json" || ok && !strings.EqualFold(charset, "utf-8") {
		return onced.Problemf(onced.CodeInvalidRequest, "the Content-Type is %.80q; expected application/json", strings.Join(values, ", "))
	}
	return nil
}
